//go:build lab && linux

package lab_test

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/scripts/lab"
)

// The prompt is "$" in a clone, "laptop$" on the operator's machine, or that of a session.
var readmeCommand = regexp.MustCompile(`^(\$|laptop\$|root@host\d:~#) (.+?)(?: {2,}#.*)?$`)

// readmeStep is a command of the README and the output shown below it.
type readmeStep struct {
	prompt, command string
	output          []string
}

// pageSteps returns the commands of the blocks that a page marks as run by this test.
func pageSteps(t *testing.T, path string) (steps []readmeStep) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	markedBlock := regexp.MustCompile("(?s)<!-- run by: " + t.Name() + " -->\n```console\n(.*?)```")
	for _, block := range markedBlock.FindAllStringSubmatch(string(text), -1) {
		for i, line := range strings.Split(strings.TrimSpace(block[1]), "\n") {
			switch m := readmeCommand.FindStringSubmatch(line); {
			case m != nil:
				steps = append(steps, readmeStep{prompt: m[1], command: m[2]})
			case i == 0:
				t.Fatalf("a block of %s starts without a command: %s", path, line)
			case line != "":
				last := &steps[len(steps)-1]
				last.output = append(last.output, line)
			}
		}
	}
	return steps
}

// check requires the step's output lines in got, as in the pages of the manual.
func (s readmeStep) check(t *testing.T, got string) {
	t.Helper()
	if err := (manualStep{output: s.output}).verify(got, 0, map[string]string{}); err != nil {
		t.Errorf("%s: %v in:\n%s", s.command, err, got)
	}
}

// TestReadme follows the README as a new user would. It runs the demo in a clean clone,
// then installs the binary built there on a laptop and types the remaining commands.
func TestReadme(t *testing.T) {
	t.Parallel()
	lab.Require(t, "tmux", "ssh", "/usr/sbin/sshd", "git", "make", "dpkg-deb", "apt-ftparchive", "/usr/bin/python3")
	steps := pageSteps(t, "../../README.md")
	for _, want := range []string{"make demo", "fleet enroll", "fleet run", "fleet shell", "fleet patch scan"} {
		if !slices.ContainsFunc(steps, func(s readmeStep) bool { return strings.HasPrefix(s.command, want) }) {
			t.Fatalf("no block of the README that this test runs has %q", want)
		}
	}

	clone := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "git", "clone", "-q", "../..", clone).CombinedOutput(); err != nil {
		t.Fatalf("git clone: %v\n%s", err, out)
	}
	inClone := slices.IndexFunc(steps, func(s readmeStep) bool { return s.prompt != "$" })
	followDemo(t, clone, steps[0], steps[1:inClone])

	// The README ends with a scan, and says that it lists the missing patches.
	scan := &steps[len(steps)-1]
	scan.output = append(scan.output, "varnish.all ... Missing 3 host[1-3]")
	hosts, laptop := followInstallation(t, filepath.Join(clone, "bin", "fleet"), steps[inClone:])

	// This may reach another voter than the scan did.
	laptop.Fleet("patch", "status", "--by", "patch").OK().Has(fmt.Sprintf(`varnish.all .* Missing +%d `, len(hosts)))
}

// followDemo starts the demo, and types the other steps in a second shell while it runs.
func followDemo(t *testing.T, clone string, start readmeStep, others []readmeStep) {
	inClone := func(script string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), "bash", "-c", script)
		cmd.Dir = clone
		return cmd
	}
	output := func(script string) string {
		out, err := inClone(script).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return string(out)
	}

	// Ctrl-C signals a terminal's process group.
	demo := inClone(start.command + " 2>&1")
	demo.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	demo.Cancel = func() error { return syscall.Kill(-demo.Process.Pid, syscall.SIGINT) }
	printed, err := demo.StdoutPipe()
	testcheck.NoError(t, err)
	testcheck.NoError(t, demo.Start())

	var log strings.Builder
	for lines := bufio.NewScanner(printed); !strings.Contains(log.String(), "Press Ctrl-C"); {
		if !lines.Scan() {
			t.Fatalf("%s ended:\n%s", start.command, log.String())
		}
		log.WriteString(lines.Text() + "\n")
	}

	var script []string
	for _, s := range others {
		script = append(script, s.command)
	}
	typed := output(strings.Join(script, " && "))
	for _, s := range others {
		s.check(t, typed)
	}

	testcheck.NoError(t, demo.Cancel())
	_, _ = io.Copy(io.Discard, printed) // until the demo has cleaned up
	_ = demo.Wait()                     // make reports the interruption as an error
	output("test ! -L bin/demo-env")

	// One of these starts a shell, which must not run the profile of the tests' user.
	t.Log("the commands that the demo suggests:\n" + output("HOME="+t.TempDir()+" DEMO_ONCE=1 scripts/demo.sh"))
}

// TestTutorial types the commands of docs/start/first-hour.md, and then asks dpkg what they installed.
func TestTutorial(t *testing.T) {
	t.Parallel()
	lab.Require(t, "tmux", "ssh", "/usr/sbin/sshd", "dpkg-deb", "apt-ftparchive", "/usr/bin/python3")

	hosts, _ := followInstallation(t, lab.Build(t, false), pageSteps(t, "../../docs/start/first-hour.md"))

	for _, h := range hosts {
		h.Sh("dpkg-query -W varnish").OK().Has(`\s7\.1\.1-2\n`)
	}
}

// followInstallation types the steps on a laptop that has the binary, beside three hosts that do not.
func followInstallation(t *testing.T, binary string, steps []readmeStep) (hosts []*lab.Host, laptop *lab.Host) {
	names := []string{"host1", "host2", "host3", "laptop"}
	l := lab.New(t, lab.Options{Hosts: len(names), Names: names, Systemd: true, Disk: 256 << 20, Binary: binary})
	hosts = l.Hosts()[:3]
	laptop = l.Host("laptop")

	// What a user's hosts already have: ssh, and a mirror with a security update.
	mirror := hosts[0]
	for _, h := range hosts {
		h.Sh("rm /usr/local/bin/fleet").OK()
		startSSHD(l, laptop, h)
		laptop.Run("ssh", "-o", "StrictHostKeyChecking=accept-new", h.Name(), "true").OK()

		h.WriteFile("/root/patches.sh", patchesScript)
		if h == mirror {
			h.Sh("sh /root/patches.sh mirror && sh /root/patches.sh manual").OK()
		}
		h.RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "/root/patches.sh", "host", mirror.Name(), "varnish").OK()
	}
	mirror.Sh("sh /root/patches.sh manual-updates").OK()

	const limit = 5 * time.Minute
	for len(steps) > 0 {
		s := steps[0]
		steps = steps[1:]
		term := laptop.Terminal()
		term.Type(s.command + "; echo code=$?")
		for ; len(steps) > 0 && strings.HasPrefix(steps[0].prompt, "root@"); steps = steps[1:] {
			inner := steps[0]
			prompt := regexp.QuoteMeta(inner.prompt)
			before := term.Wait(prompt+"$", limit)
			term.Type(inner.command)
			screen := term.Wait(prompt+" "+regexp.QuoteMeta(inner.command)+`\n(?s:.*)(`+prompt+`$|code=\d)`, limit)
			inner.check(t, strings.TrimPrefix(screen, before))
		}
		if slices.ContainsFunc(s.output, func(line string) bool { return strings.HasSuffix(line, "[y/N] y") }) {
			term.Wait(`\[y/N\]$`, limit)
			term.Type("y")
		}
		screen := term.Wait(`code=\d`, limit)
		term.Close()
		t.Logf("%s", screen)
		if !strings.Contains(screen, "code=0") {
			t.Fatalf("%s %s failed", s.prompt, s.command)
		}
		s.check(t, screen)
	}
	return hosts, laptop
}
