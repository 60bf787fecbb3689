//go:build lab && linux

package lab_test

import (
	"fmt"
	"slices"
	"testing"

	"fleet/scripts/lab"
)

// writeUnit returns a shell line that installs a service, as a package would.
func writeUnit(name, settings string) string {
	return fmt.Sprintf(`printf '[Service]\n%s\n[Install]\nWantedBy=multi-user.target\n' >/lib/systemd/system/%s.service; `, settings, name)
}

// An update leaves one service in a crash loop that systemd never stops, and removes another. The
// rollout ends at its canary, which is not compliant until an operator has dealt with both. A service
// that the update renames or restarts, or that was looping before, is not blamed.
func TestNightCrashLoop(t *testing.T) {
	t.Parallel()
	const (
		steady  = `ExecStart=/bin/sleep infinity`
		crashes = `ExecStart=/bin/sh -c "sleep %d; exit 1"\nRestart=on-failure\nStartLimitInterval=0`
		install = "fleet patch install --all --canary host2 --watch 12s --yes"
	)
	p := newPatches(t, 2, 1, "lab-secure")
	canary := p.hosts[1]
	canary.Sh(writeUnit("app", steady) + writeUnit("gone", steady) + writeUnit("old", steady) + writeUnit("once", steady) +
		writeUnit("flaky", fmt.Sprintf(crashes, 2)) + "systemctl enable --now app gone old once flaky").OK()
	p.until(canary, "systemctl show -p NRestarts flaky", "=[1-9]")
	p.publish("script", "lab-secure", "1.1", writeUnit("app", fmt.Sprintf(crashes, 8))+
		"systemctl disable --now gone old; cd /lib/systemd/system; rm gone.service; mv old.service new.service; ln -s new.service old.service; "+
		"systemctl daemon-reload; systemctl enable --now new; systemctl restart app once")

	// The second time, the canary has nothing to install.
	for range 2 {
		p.typed(2, install).Has(`do not run: app.service \(keeps restarting\), gone.service \(removed\)\n`)
	}
	wantVersion(p.hosts[0], "lab-secure", "1.0")
	p.until(p.desk, "fleet patch status host2 -o csv", `NON_COMPLIANT,.*app.service \(keeps restarting\)`)

	canary.Sh(writeUnit("app", steady) + "systemctl mask --now gone; systemctl daemon-reload; systemctl restart app").OK()
	if got := p.do(0, "scan", "host2").Hosts; got.Compliant != 1 {
		t.Errorf("after the repair: got %+v, want a compliant host", got)
	}
}

// The canary does not run the service of an updated package, and the new version crashes after a while.
func TestNightLateCrash(t *testing.T) {
	t.Parallel()
	p := newPatches(t, 3, 1)
	idle, first, second := p.hosts[0], p.hosts[1], p.hosts[2]
	p.publish("late-crash", "1.1")
	p.each(p.hosts, func(h *lab.Host) { h.Sh("apt-get update && NEEDRESTART_SUSPEND=1 apt-get install -y lab-daemon").OK() })
	idle.Sh("systemctl stop lab-daemon").OK()
	p.typed(0, "fleet node label 'host[2-3]' cluster=shop")
	p.publish("late-crash", "1.2")

	// The first host that runs the service is a canary too.
	run := p.do(0, "install", "host1,host2", "--canary", "host1", "--watch", "1s", "--yes")
	for _, n := range run.Nodes {
		if !n.Report.Canary {
			t.Errorf("%s was not watched as a canary", n.Name)
		}
	}

	// The service crashes after its watch. Without any scan, the other member waits.
	first.Sh("touch /run/crash; until systemctl is-failed -q lab-daemon; do sleep 0.2; done; rm /run/crash").OK()
	p.typed(124, "timeout 20 fleet patch install host3 --watch 1s --yes").Has(`waiting for host2: .*lab-daemon.service \(failed\)`)
	p.typed(0, "fleet command cancel last")
	wantVersion(second, "lab-daemon", "1.1")

	p.typed(0, "fleet patch scan host2")
	p.until(p.desk, "fleet patch status host2 -o csv", `NON_COMPLIANT,.*lab-daemon.service \(failed\)`)

	// The undo does not start the service, so it fails until an operator has.
	p.typed(2, fmt.Sprintf("fleet patch undo %s host2 --watch 1s --yes", run.Nodes[0].Report.Command[:8])).Has(`lab-daemon.service \(failed\)`)
	wantVersion(first, "lab-daemon", "1.1")
	first.Sh("systemctl start lab-daemon").OK()
	p.typed(0, "fleet patch scan host2")
	if got := p.do(0, "status", "host2").Nodes[0].Report; len(got.Stopped) != 0 {
		t.Errorf("after the repair: got the stopped services %q, want none", got.Stopped)
	}
}

// An update replaces the program of a service whose unit is in another package. The service then
// crashes now and then, and systemd has always restarted it by the time that fleet looks.
func TestNightSlowRestartLoop(t *testing.T) {
	t.Parallel()
	p := newPatches(t, 1, 1)
	host := p.hosts[0]
	p.publish("split-daemon", "1.1")
	host.Sh("apt-get update && NEEDRESTART_SUSPEND=1 apt-get install -y lab-common").OK()
	p.publish("split-daemon", "1.2")
	p.do(0, "install", "host1", "--watch", "1s", "--yes")

	// The service ends on a signal. It returns what a scan reports once the service is running again.
	scanAfter := func(signal string) []string {
		host.Sh("systemctl kill -s " + signal + " lab-common; sleep 1; until systemctl is-active -q lab-common; do sleep 0.2; done").OK()
		return p.do(0, "scan", "host1").Nodes[0].Report.Stopped
	}

	for _, signal := range []string{"TERM", "TERM", "KILL"} {
		if got := scanAfter(signal); len(got) != 0 {
			t.Errorf("clean exits and one crash are no loop, but after SIG%s, a scan reports %q", signal, got)
		}
	}
	if got := scanAfter("KILL"); !slices.Equal(got, []string{"lab-common.service (keeps restarting)"}) {
		t.Errorf("after a second crash, a scan reports %q", got)
	}
	p.until(p.desk, "fleet patch status host1 -o csv", `NON_COMPLIANT,.*keeps restarting`)

	host.Sh("systemctl restart lab-common").OK()
	if got := p.do(0, "scan", "host1").Nodes[0].Report.Stopped; len(got) != 0 {
		t.Errorf("after a manual restart, a scan reports %q", got)
	}
}
