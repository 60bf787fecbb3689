//go:build lab && linux

package lab_test

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
)

// TestSessions opens recorded sessions on an outbound-only host without an SSH server: in a
// terminal, with large output, and through OpenSSH's tools. It then ends sessions by removing
// their operator, by killing one, and by a host failure.
func TestSessions(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 4})
	h := l.Hosts()
	first, far := h[0], h[3]
	auditor := regexp.MustCompile(`age1\w+`).FindString(first.Fleet("backup", "keygen", "/root/auditor.key").OK().Stdout)
	far.WriteFile("/etc/fleet/fleet.yaml", "sessions:\n  auditors: "+auditor+"\n  recording: required\n")
	h[1].WriteFile("/etc/fleet/fleet.yaml", "sessions:\n  recording: required\n")
	l.Found(3)
	first.Fleet("exec", h[1].Name(), "--", "true").Want(255).Has(`no auditor key is configured`)
	far.DropInbound()
	l.Wait("a session over the connection that the host opened", 2*time.Minute, func() bool {
		return first.Fleet("exec", far.Name(), "--", "hostname").Stdout == far.Name()+"\n"
	})
	// open returns the ID of the active session with the given reason.
	open := func(reason string) (id string) {
		t.Helper()
		l.Wait("a session "+reason, time.Minute, func() bool {
			for _, s := range sessions(first) {
				if s.Reason == reason && s.Status == "InProgress" {
					id = s.CommandId
				}
			}
			return id != ""
		})
		return id
	}
	prompt := far.Name() + `:~# ?$`

	t.Run("terminal", func(t *testing.T) {
		l.In(t)
		for _, program := range []string{"vim", "top", "less"} {
			if far.Sh("command -v "+program).Code != 0 {
				t.Skipf("no %s here (Debian: apt-get install vim procps less)", program)
			}
		}
		term := first.Terminal()
		defer term.Close()
		term.Type("fleet shell " + far.Name() + " --reason 'to look around'")
		term.Wait(prompt, time.Minute)
		term.Type("stty size; tty")
		term.Wait(`\n(49|50) 120\n/dev/pts/\d+\n`, time.Minute)
		term.Type("vim -u NONE /root/note")
		term.Wait(`(?m)^~ *$`, time.Minute)
		term.Type("iwritten with vim")
		term.Key("Escape")
		term.Type(":wq")
		term.Wait(`/root/note *\n.*`+prompt, time.Minute)
		term.Type("clear; cat /root/note")
		term.Wait(`(?m)^written with vim *$`, time.Minute)
		term.Type("top")
		term.Wait(`load average`, time.Minute)
		term.Key("q")
		term.Wait(prompt, time.Minute)
		term.Type("clear; seq 1000 | less")
		term.Wait(`(?m)^40 *$`, time.Minute)
		term.Resize(90, 30)
		term.Wait(`\n29 *\n:$`, time.Minute)
		term.Key("G")
		term.Wait(`(?m)^972 *\n(.*\n)*1000 *\n`, time.Minute)
		term.Key("q")
		term.Type("clear; stty size")
		term.Wait(`(?m)^(29|30) 90$`, time.Minute)
		term.Type("clear; sh -c 'echo begun; exec sleep 1000'")
		term.Wait(`(?m)^begun *$`, time.Minute)
		term.Key("C-c")
		term.Type("echo code $?; exit 7")
		term.Wait(`code 130`, time.Minute)
		term.Type("echo left with $?")
		term.Wait(`left with 7`, time.Minute)
		id := sessions(first)[0].CommandId
		first.Fleet("session", "replay", id, "--identity", "/root/auditor.key", "--speed", "0").OK().Has(`written with vim`)
		kept := 0
		for _, voter := range h[:3] {
			if voter.Run("test", "-s", "/var/lib/fleet/recordings/"+id).Code == 0 {
				kept++
			}
		}
		if kept < 2 {
			t.Errorf("%d voters keep the recording", kept)
		}
	})

	t.Run("a reader that pauses", func(t *testing.T) {
		l.In(t)
		r := first.RunIn(lab.Input{Limit: 10 * time.Minute}, "sh", "-c",
			"fleet exec "+far.Name()+" -- head -c 1000000000 /dev/zero | { sleep 5; fleet exec "+far.Name()+" -- ps -C fleet -o rss= </dev/null >&2; wc -c; }").OK()
		if strings.TrimSpace(r.Stdout) != "1000000000" {
			t.Errorf("%s bytes arrived of 1000000000", r.Stdout)
		}
		var most int
		for _, text := range strings.Fields(r.Stderr) {
			n, _ := strconv.Atoi(text)
			most = max(most, n)
		}
		t.Logf("the host's agent took %d MiB of memory while the reader paused", most>>10)
		if most == 0 || most > 300<<10 {
			t.Errorf("while the reader paused, the host's agent took %d KiB of memory: %s", most, r.Stderr)
		}
	})

	t.Run("the tools of OpenSSH", func(t *testing.T) {
		l.In(t)
		for program, where := range map[string]string{"ssh": "openssh-client", "rsync": "rsync", "ansible": "ansible-core"} {
			if first.Sh("command -v "+program).Code != 0 {
				t.Skipf("no %s here (Debian: apt-get install %s)", program, where)
			}
		}
		if r := far.Sh("ss -ltn | grep ':22 '"); r.Code == 0 {
			t.Fatalf("the host has an SSH server: %s", r.Stdout)
		}
		first.Sh("mkdir -p -m 700 /root/.ssh && fleet ssh-config >/root/.ssh/config").OK()
		name := far.Name() + ".acme"
		first.WriteFile("/root/site/a b", "content\n")
		if out := first.Run("ssh", name, "hostname; exit 3").Want(3).Stdout; out != far.Name()+"\n" {
			t.Errorf("ssh: %q", out)
		}
		first.Run("scp", "-p", "/root/site/a b", name+":copied").OK()
		first.RunIn(lab.Input{Stdin: "get copied /root/back\n"}, "sftp", "-b", "-", name).OK()
		if got := first.ReadFile("/root/back"); got != "content\n" {
			t.Errorf("scp and sftp copied %q", got)
		}
		first.Run("rsync", "-a", "/root/site/", name+":site/").OK()
		if got := far.ReadFile("/root/site/a b"); got != "content\n" {
			t.Errorf("rsync copied %q", got)
		}
		first.RunIn(lab.Input{Limit: 5 * time.Minute}, "ansible", "all", "-i", name+",", "-m", "setup").OK().Has(`"ansible_hostname": "` + far.Name())

		// Each session is listed with its activity. Ansible keeps its connection open for a minute.
		wanted := []string{`exec hostname; exit 3$`, `put \S*copied \(8 bytes\)$`, `get \S*copied \(8 bytes\)$`, `exec rsync --server .* site/$`, `exec .*ansible.*setup`}
		l.Wait("the list to have all", 3*time.Minute, func() bool {
			var did []string
			for _, s := range sessions(first) {
				did = append(did, s.Did...)
			}
			return !slices.ContainsFunc(wanted, func(w string) bool { return !slices.ContainsFunc(did, regexp.MustCompile(w).MatchString) })
		})
		t.Logf("fleet session ls\n%s", first.Fleet("session", "ls").OK().Stdout)
	})

	t.Run("an operator is removed", func(t *testing.T) {
		l.In(t)
		first.Fleet("operator", "add", "kim", "--new", "/root/kim", "--may", "StartSession").OK()
		first.Fleet("session", "replay", "--credential", "/root/kim", sessions(first)[0].CommandId, "--identity", "/root/auditor.key").Want(4).Has(`may not ReplaySession`)
		term := first.Terminal()
		defer term.Close()
		term.Type("fleet shell --credential /root/kim --reason revoked " + far.Name())
		term.Wait(prompt, time.Minute)
		term.Type("(setsid sleep 7001 &); clear")
		term.Wait(`^\S*`+prompt, time.Minute)
		far.Run("pgrep", "-f", "^sleep 7001").OK()
		first.Fleet("operator", "rm", "kim", "--yes").OK()
		began := time.Now()
		term.Wait(`the session was disconnected|operator "kim" may no longer open sessions`, 30*time.Second) // either the relaying voter or the host ends the session
		l.Wait("what ran in it to end", 30*time.Second-time.Since(began), func() bool { return far.Run("pgrep", "-f", "^sleep 7001").Code == 1 })
		t.Logf("ended after %s", time.Since(began).Round(time.Second))
	})

	t.Run("killed after PAM", func(t *testing.T) {
		l.In(t)
		far.Sh("useradd -m -s /bin/bash labuser && echo 'labuser - nofile 1234' >/etc/security/limits.d/lab.conf").OK()
		term := first.Terminal()
		defer term.Close()
		term.Type("fleet shell --reason killed labuser@" + far.Name())
		term.Wait(`labuser@.*\$ ?$`, time.Minute)
		term.Type("clear; ulimit -n; nohup setsid sleep 7002 >/dev/null 2>&1 & sleep 7003")
		term.Wait(`(?m)^1234$`, time.Minute)
		l.Wait("what shall go on", time.Minute, func() bool { return far.Run("pgrep", "-u", "labuser", "-f", "^sleep 700[23]").OK().Stdout != "" })
		first.Fleet("session", "kill", open("killed")).OK()
		term.Wait(`this session was ended`, 10*time.Second)
		far.Run("pgrep", "-u", "labuser").Want(1)
	})

	t.Run("a host that just died", func(t *testing.T) {
		l.In(t)
		far.PowerOff()
		// The expected message shows that the client detected the offline host, and did not just reach
		// the delivery timeout.
		first.Fleet("exec", far.Name(), "--", "true").Want(255).Has(`waiting for ` + far.Name()).Has(`is not responding; its last heartbeat was at`)
	})
}

// session is one entry of "fleet session ls -o json".
type session struct {
	CommandId, Reason, Status, Why string
	Did                            []string
}

func sessions(h *lab.Host) []session {
	var list struct{ Sessions []session }
	r := h.Fleet("session", "ls", "-o", "json")
	if r.Code != 0 || json.Unmarshal([]byte(r.Stdout), &list) != nil {
		return nil
	}
	return list.Sessions
}

// TestSessionsUpgrade checks that an upgrade warns logged-in users, waits a minute, and leaves
// detached processes running.
func TestSessionsUpgrade(t *testing.T) {
	t.Parallel()
	lab.Require(t, "tmux")
	one := buildVersion(t, "1.0.0")
	l := lab.New(t, lab.Options{Hosts: 2, Systemd: true, Disk: 256 << 20, Binary: one})
	first, far := l.Hosts()[0], l.Hosts()[1]
	first.Sh("mkdir -p /media/usb").OK()
	first.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	first.Fleet("activation", "create", "--token-file", lab.Token).OK()
	first.CopyTo(far, lab.Token)
	far.Fleet("join", "--token-file", lab.Token).OK()
	b, err := os.ReadFile(buildVersion(t, "2.0.0"))
	check(t, err)
	first.WriteFile("/root/fleet", string(b))
	first.Run("chmod", "755", "/root/fleet").OK()

	term := first.Terminal()
	defer term.Close()
	term.Type("fleet shell " + far.Name())
	term.Wait(far.Name()+`:~# ?$`, time.Minute)
	term.Type("tmux new-session -d 'sleep 7004'; clear")
	term.Wait(`^\S*`+far.Name()+`:~# ?$`, time.Minute)
	began := time.Now()
	p := first.Start("fleet", "upgrade", "--yes", "--file", "/root/fleet", "--canary", far.Name())
	term.Wait(`this session ends in 1m0s: this host is about to reboot, or to restart its agent`, time.Minute)
	term.Wait(`this session has ended: this host is about to reboot, or to restart its agent`, 70*time.Second)
	l.Wait("the upgrade", 4*time.Minute, func() bool { return !p.Running() })
	t.Logf("upgraded after %s:\n%s", time.Since(began).Round(time.Second), p.Log())
	l.Wait("both hosts to say their version", time.Minute, func() bool { return fmt.Sprint(versions(first)) == "map[host1:2.0.0 host2:2.0.0]" })
	far.Run("pgrep", "-f", "^sleep 7004").OK()
}

// TestSessionsBesideOpenSSH compares the end-to-end time of fleet exec, including
// authorization by the quorum, with ssh using key authentication.
func TestSessionsBesideOpenSSH(t *testing.T) {
	if missing := lab.Missing("ssh", "/usr/sbin/sshd"); missing != "" {
		t.Skip(missing)
	}
	l := lab.New(t, lab.Options{Hosts: 2})
	l.Found(1)
	first, far := l.Hosts()[0], l.Hosts()[1]
	startSSHD(l, first, far)
	ssh, exec := "ssh "+far.Address()+" ", "fleet exec "+far.Name()+" -- "

	times := func(rounds int, command string) []time.Duration {
		return mediansInTurn(t, first, rounds, exec+command, ssh+command)
	}
	const size = 200_000_000
	one, much := times(21, "true"), times(3, fmt.Sprintf("head -c %d /dev/zero", size))
	t.Logf("true: fleet exec %s, ssh %s", one[0], one[1])
	t.Logf("%d MB out: fleet exec %s, ssh %s", size/1_000_000, much[0], much[1])
}
