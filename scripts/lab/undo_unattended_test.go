//go:build lab && linux

package lab_test

import (
	"testing"

	"fleet/scripts/lab"
)

// installUnattendedUpgrades unpacks Debian's package from stdin without starting its services, and
// lets it install from the lab's mirror.
const installUnattendedUpgrades = `
mkdir /root/debs; cd /root/debs; tar x
for deb in *.deb; do dpkg-deb --fsys-tarfile "$deb" | tar x --keep-directory-symlink -C /; done
echo 'Unattended-Upgrade::Origins-Pattern { "origin=Lab"; }; Unattended-Upgrade::OnlyOnACPower "false";
Unattended-Upgrade::Skip-Updates-On-Metered-Connections "false";' >/etc/apt/apt.conf.d/52lab`

// After an undo, unattended-upgrades leaves the bad version out, but installs its successor. A purge
// of fleet ends the holds that remain.
func TestUndoHoldsAgainstUnattendedUpgrades(t *testing.T) {
	t.Parallel()
	p := newPatches(t, 1, 1, "lab-secure", "lab-held")
	h := p.hosts[0]
	h.RunIn(lab.Input{Stdin: downloadDebs(t, "unattended-upgrades")}, "sh", "-ec", installUnattendedUpgrades).OK()
	const nightlyUpgrade = "apt-get update && NEEDRESTART_SUSPEND=1 unattended-upgrade -v"
	p.publish("script", "lab-secure", "1.1", "true")
	p.publish("script", "lab-held", "1.1", "true")
	p.typed(0, "fleet patch install --all --watch 1s --yes")
	p.typed(0, "fleet patch undo $(fleet patch report -o name) --watch 1s --yes")

	p.publish("script", "lab-secure", "1.2", "true")
	h.Sh(nightlyUpgrade).OK()
	wantVersion(h, "lab-held", "1.0")
	wantVersion(h, "lab-secure", "1.2")

	h.Fleet("uninstall", "--purge", "--force", "--yes").OK()
	h.Sh(nightlyUpgrade).OK()
	wantVersion(h, "lab-held", "1.1")
}
