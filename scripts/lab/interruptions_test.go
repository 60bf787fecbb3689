//go:build lab && linux

package lab_test

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/scripts/lab"
	"fleet/scripts/upgrade"
)

// installServices enrolls every host with its agent as a systemd service.
func installServices(l *lab.Lab) {
	first := l.Hosts()[0]
	first.Sh("mkdir -p /media/usb").OK()
	first.Fleet("init", "--name", "acme", "--root-key", lab.RootKey).OK()
	first.Fleet("activation", "create", "--limit", "9", "--token-file", lab.Token).OK()
	for _, h := range l.Hosts()[1:] {
		first.CopyTo(h, lab.Token)
		h.Fleet("join", "--token-file", lab.Token).OK()
	}
}

// waitUntil waits until a shell condition is true on the host.
func waitUntil(l *lab.Lab, h *lab.Host, condition string) {
	l.Wait(condition, time.Minute, func() bool { return h.Sh(condition).Code == 0 })
}

// releasedBinary builds the last release and returns its content.
func releasedBinary(t *testing.T) string {
	t.Helper()
	b, err := os.ReadFile(upgrade.Binary(t, upgrade.Last))
	check(t, err)
	return string(b)
}

// TestCommandScope runs commands through restarts, version changes and a reboot.
func TestCommandScope(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 2, Systemd: true, Disk: 256 << 20})
	first, far := l.Hosts()[0], l.Hosts()[1]
	far.WriteFile("/etc/fleet/fleet.yaml", "commands:\n  max-processes: 50\n")
	installServices(l)
	run := func(script string) lab.Result { return first.Fleet("run", "--node", far.Name(), "--", script) }
	start := func(setup string) string {
		far.Sh("rm -f /root/started /root/go").OK()
		id := first.Fleet("run", "--node", far.Name(), "--detach", "--", setup+"; touch started; until [ -e go ]; do sleep 0.1; done; echo finished").OK().Stdout
		waitUntil(l, far, "test -e /root/started")
		return strings.TrimSpace(id)
	}
	const hidden = "(setsid env -i sleep 7101 >/dev/null 2>&1 &)" // only its control group identifies it
	const scoped = `/system.slice/fleet-commands-\w+\.scope/run-`
	restart := func(t *testing.T) {
		t.Helper()
		finishes, cancelled := start("true"), start(hidden)
		far.Sh("systemctl daemon-reload && systemctl restart fleet && pgrep -fx 'sleep 7101'").OK()
		first.Fleet("command", "cancel", cancelled).OK()
		far.Sh("pgrep -fx 'sleep 7101'").Want(1)
		far.Sh("touch /root/go").OK()
		first.Fleet("command", "attach", finishes).OK().Has("finished")
		var took []time.Duration
		for range 21 {
			began := time.Now()
			run("true").OK()
			took = append(took, time.Since(began))
		}
		t.Logf("fleet run: first %s, median %s", took[0], slices.Sorted(slices.Values(took))[10])
	}

	t.Run("restart", func(t *testing.T) {
		l.In(t)
		restart(t)
		run("cat /proc/$$/cgroup").OK().Has(scoped)
		run("cat /proc/$PPID/cgroup").OK().Has(scoped)
		run("systemctl daemon-reload; for i in $(seq 60); do sleep 60 >/dev/null 2>&1 & done").Want(2).Has("limit of 50 processes")
		waitUntil(l, far, `[ $(systemctl list-units --all --no-legend 'fleet-commands-*' | wc -l) = 1 ]`)
		t.Log("anchor:", far.Sh(`grep RssAnon /proc/$(pgrep -f '__keep scop[e]')/status`).OK().Stdout)
	})
	t.Run("keeper lost in an earlier scope", func(t *testing.T) {
		l.In(t)
		id := start(hidden + "; echo $PPID >keeper")
		far.Sh("systemctl stop fleet && kill -9 $(cat /root/keeper) && systemctl start fleet").OK()
		first.Fleet("command", "attach", id).Want(2).Has("Interrupted")
		far.Sh("pgrep -fx 'sleep 7101'").Want(1)
	})
	t.Run("rollback and upgrade", func(t *testing.T) {
		l.In(t)
		far.WriteFile("/root/old", releasedBinary(t))
		far.Sh("cp /usr/bin/fleet /root/new").OK()
		for _, version := range []string{"old", "new"} {
			far.Sh("install /root/" + version + " /usr/bin/fleet").OK()
			restart(t)
			run("cat /proc/$$/cgroup").OK().Has(scoped)
		}
	})
	t.Run("systemd hangs", func(t *testing.T) {
		l.In(t)
		far.Sh("systemctl stop 'fleet-commands-*.scope' && mv /run/systemd/private /run/systemd/real").OK()
		mock := far.Start("python3", "-c", `import socket,time; s=socket.socket(socket.AF_UNIX); s.bind("/run/systemd/private"); s.listen(); time.sleep(600)`)
		waitUntil(l, far, "test -S /run/systemd/private")
		run("cat /proc/$$/cgroup").OK().Has(":/fleet/run-")
		far.Fleet("status").Has("no systemd scope: timed out")
		mock.Stop()
		far.Sh("mv /run/systemd/real /run/systemd/private && systemctl restart fleet").OK()
	})
	t.Run("reboot", func(t *testing.T) {
		l.In(t)
		far.WriteFile("/etc/systemd/system/net.service", "[Unit]\nBefore=network.target\nWants=network.target\n"+
			"[Service]\nRemainAfterExit=yes\nExecStart=/bin/true\nExecStop=/bin/sh -c 'echo network >>/root/stopped'\n")
		far.Sh("systemctl daemon-reload && systemctl start net").OK()
		id := start(`trap 'trap "" TERM; sleep 2; echo command >>/root/stopped; exit 1' TERM`)
		far.Restart()
		if got := far.ReadFile("/root/stopped"); got != "command\nnetwork\n" {
			t.Errorf("shutdown order: %q", got)
		}
		first.Fleet("command", "attach", id).Want(2).Has("Interrupted")
	})
}

// TestRunExplainsItself covers late output and waiting for a host that is off.
func TestRunExplainsItself(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 3})
	l.Found(1)
	first, far := l.Hosts()[0], l.Hosts()[1]
	live := first.Start("sh", "-c", "fleet run --all --live -- 'echo begun; sleep 600' >/root/log")
	first.Start("fleet", "exec", far.Name(), "--", "sleep", "7102")
	first.Sh(`fleet run --node host2 --shell bash -- 'exec > >(sleep 3; cat); echo result' 2>/dev/null`).OK().Has("^result\n")
	first.Sh(`fleet run --node host2 -- 'sleep 600 &' >/dev/null`).OK().Has("a background process kept the output open")
	first.Sh(`fleet run --node host2 -o json -- 'sleep 600 &'`).OK().Has(`"OutputCut": \[`)
	waitUntil(l, first, "grep -q '^host2: begun' /root/log")

	waitUntil(l, far, "pgrep -fx 'sleep 7102'")
	far.PowerOff()
	first.Start("fleet", "session", "kill", sessions(first)[0].CommandId).WaitLog("waiting for host2 to confirm")
	live.WaitLog("no recent heartbeat from host2;")
	if strings.Count(live.Log(), "heartbeat") != 1 {
		t.Errorf("healthy hosts were reported:\n%s", live.Log())
	}
	first.Fleet("run", "--node", "host2", "--detach", "--", "true").OK()
	first.Start("fleet", "command", "cancel", "last").WaitLog("waiting for host2 to confirm")
}
