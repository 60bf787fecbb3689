//go:build lab && linux

package lab_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

var (
	// The prompt is "$" in a clone, "laptop$" on the operator's machine, or that of a session.
	readmeCommand  = regexp.MustCompile(`^(\$|laptop\$|root@host\d:~#) (.+?)(?: {2,}#.*)?$`)
	readmeDuration = regexp.MustCompile(`\b\d+\.\ds\b`)
)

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
			default:
				last := &steps[len(steps)-1]
				last.output = append(last.output, line)
			}
		}
	}
	return steps
}

// check requires the step's output lines in got, in order, ignoring spacing and durations.
func (s readmeStep) check(t *testing.T, got string) {
	t.Helper()
	normalize := func(line string) string {
		return readmeDuration.ReplaceAllString(strings.Join(strings.Fields(line), " "), "0.0s")
	}
	want := s.output
	for line := range strings.Lines(got) {
		if len(want) > 0 && normalize(line) == normalize(want[0]) {
			want = want[1:]
		}
	}
	if len(want) > 0 {
		t.Errorf("%s: the page shows %q, but the output is:\n%s", s.command, want[0], got)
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
	var demo string
	for ; len(steps) > 0 && steps[0].prompt == "$"; steps = steps[1:] {
		s := steps[0]
		if strings.HasPrefix(s.command, "fleet ") { // the demo has run it
			_, out, ok := strings.Cut(demo, "\n$ "+s.command+"\n")
			if !ok {
				t.Errorf("the demo does not run %q", s.command)
			}
			out, _, _ = strings.Cut(out, "\n$ ")
			s.check(t, out)
			continue
		}
		cmd := exec.CommandContext(t.Context(), "sh", "-c", s.command)
		cmd.Dir, cmd.Env = clone, append(os.Environ(), "DEMO_ONCE=1")
		out, err := cmd.CombinedOutput()
		t.Logf("$ %s\n%s", s.command, out)
		if err != nil {
			t.Fatalf("%s: %v", s.command, err)
		}
		demo = string(out)
	}

	followInstallation(t, filepath.Join(clone, "bin", "fleet"), steps)
}

// followInstallation types the steps on a laptop that has the binary, beside three hosts that do not.
func followInstallation(t *testing.T, binary string, steps []readmeStep) {
	names := []string{"host1", "host2", "host3", "laptop"}
	l := lab.New(t, lab.Options{Hosts: len(names), Names: names, Systemd: true, Disk: 256 << 20, Binary: binary})
	hosts := l.Hosts()[:3]
	laptop := l.Host("laptop")

	// What a user's hosts already have: ssh, and a mirror with a security update.
	mirror := hosts[0]
	for _, h := range hosts {
		h.Sh("rm /usr/local/bin/fleet").OK()
		startSSHD(l, laptop, h)
		laptop.Run("ssh", "-o", "StrictHostKeyChecking=accept-new", h.Name(), "true").OK()

		h.WriteFile("/root/patches.sh", patchesScript)
		if h == mirror {
			h.Sh("sh /root/patches.sh mirror").OK()
		}
		h.RunIn(lab.Input{Limit: 5 * time.Minute}, "sh", "/root/patches.sh", "host", mirror.Name(), "lab-secure").OK()
	}
	mirror.Sh("sh /root/patches.sh updates").OK()

	const limit = 3 * time.Minute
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
		screen := term.Wait(`code=\d`, limit)
		term.Close()
		t.Logf("%s", screen)
		if !strings.Contains(screen, "code=0") {
			t.Fatalf("%s %s failed", s.prompt, s.command)
		}
		s.check(t, screen)
	}
	p := &patches{t: t, lab: l, desk: laptop}
	l.Wait("the scan to report the update on every host", time.Minute, func() bool {
		status := p.do(0, "status")
		return !slices.ContainsFunc(hosts, func(h *lab.Host) bool { return status.states(h.Name())["secure"] == "" })
	})
}
