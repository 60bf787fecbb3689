//go:build lab && linux

package lab_test

import (
	"fmt"
	"testing"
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
