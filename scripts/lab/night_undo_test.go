//go:build lab && linux

package lab_test

import (
	"testing"

	"fleet/scripts/lab"
)

// requestPage succeeds if the host's lab-db is in service.
const requestPage = "curl --fail --silent --show-error --noproxy '*' http://localhost:5432/serving"

// TestNightUndoRestore runs one maintenance window on a good night and a bad one, undoes the bad
// one, and then restores the fleet from a backup. The steps share a lab to keep the test cheap for CI.
// Throughout, the probe of newNight checks that no two members are down together.
func TestNightUndoRestore(t *testing.T) {
	t.Parallel()
	lab.Require(t, "curl")
	n := newNight(t, 4, 1)

	// The window allows three hosts at once, so only the cluster label keeps the members apart.
	n.desk.WriteFile("/root/health", "echo health $FLEET_PATCH_PHASE >>/root/log\n"+requestPage+"\n")
	n.window(hooks + " --health /root/health --concurrency 3")

	n.goodNight()
	n.badNight()
	n.undoBadNight()
	n.restoreOnSurvivor()
}

// goodNight installs lab-db 1.1 on all members, with a library that requires a reboot.
func (n *night) goodNight() {
	bootIDs := map[*lab.Host]string{}
	for _, h := range n.db {
		bootIDs[h] = h.ReadFile(bootID)
	}

	n.publish("db", "1.1")
	n.publish("library", "1.1")
	n.typed(0, "fleet window run night").Has("3 succeeded")

	for _, h := range n.db {
		wantServing(h, "1.1")
		h.Sh("cat /root/log && rm /root/log").OK().Has("^health before\ndrain\nundrain Success\n(health after\n)+$")
		if h.ReadFile(bootID) == bootIDs[h] {
			n.t.Errorf("%s was not rebooted", h.Name())
		}
	}
}

// badNight offers lab-db 1.2, which must get no further than the canary.
func (n *night) badNight() {
	canary := n.db[0]
	spared := n.db[1:]

	// This version keeps running but serves the wrong folder, so only the health check can detect it.
	n.publish("db", "1.2", "/usr/bin/python3 -m http.server -d /usr/share/lab-db 5432")
	n.typed(2, "fleet window run night").Has(`1 failed \(host2\), 2 not started`)
	n.typed(0, "fleet patch report").Has("the health check failed after the installation")

	wantVersion(canary, "lab-db", "1.2")
	canary.Run("systemctl", "is-active", "lab-db").OK()
	canary.Sh(requestPage).Has("404")
	canary.Sh("test ! -e /srv/serving").OK() // it was drained again

	for _, h := range spared {
		h.Sh("test ! -e /root/log").OK() // no script has run
		wantServing(h, "1.1")
	}
}

// undoBadNight returns the canary to lab-db 1.1.
func (n *night) undoBadNight() {
	n.typed(0, "fleet patch undo $(fleet patch report -o name) --watch 2s --yes").Has(`downgrade +lab-db.all +1.2 +1.1`)
	wantServing(n.db[0], "1.1")
}

// restoreOnSurvivor loses the only voter, restores a backup on a host that survived, and lets the
// old voter return. TestRecoveryOneFleet does this with three voters, and with concurrent writes.
func (n *night) restoreOnSurvivor() {
	oldVoter := n.hosts[0]
	survivor := n.db[2]

	oldVoter.Sh("fleet backup keygen /media/backup.key >/media/backup.pub").OK()
	oldVoter.Sh("fleet backup create /media/acme.backup --recipients-file /media/backup.pub").OK()
	for _, path := range []string{credential, lab.RootKey, "/media/backup.key", "/media/acme.backup"} {
		oldVoter.CopyTo(survivor, path)
	}

	// From here on, the old voter's state differs from the backup.
	n.typed(0, "fleet window rm night")
	oldVoter.Run("systemctl", "stop", "fleet").OK()

	survivor.Run("systemctl", "stop", "fleet").OK()
	survivor.Sh(restore + " --pause-automation" + withRoot).OK()
	survivor.Run("systemctl", "start", "fleet").OK()
	n.until(survivor, "fleet run 'host[2-4]' --yes -- true && echo reached", "reached\n")

	// The old voter is a quorum by itself, so it must step down instead of leading a second fleet.
	oldVoter.Run("systemctl", "start", "fleet").OK()
	n.until(oldVoter, "fleet status -o json", "Fenced")
	n.until(survivor, "fleet run 'host[1-4]' --yes -- true && echo reached", "reached\n")

	survivor.Fleet("status").OK().Has("automation is paused")
	survivor.Fleet("backup", "resume", "--yes").OK()

	// The window is back. It skips the bad version, which the undo put on hold on every member.
	survivor.Fleet("window", "run", "night").OK().Has("3 not fully patched")
	for _, h := range n.db {
		wantServing(h, "1.1")
	}
}

// wantServing checks that a member has a version of lab-db, and is in service.
func wantServing(h *lab.Host, version string) {
	wantVersion(h, "lab-db", version)
	h.Sh(requestPage).OK()
}
