//go:build lab && linux

package lab_test

import (
	"testing"

	"fleet/scripts/lab"
)

// TestBundleAfterRestore imports the newest disk after a restore has lost the snapshot that it continues.
func TestBundleAfterRestore(t *testing.T) {
	t.Parallel()
	lab.Require(t, "dpkg-deb", "apt-ftparchive")
	r := newRoom(t, "deb", 1, aptHost)
	r.fleet(0, "bundle signer put carrier "+r.signer)
	r.typed(0, "fleet backup keygen /media/backup.key >/media/backup.pub")
	r.fleet(0, "backup create /media/acme.backup --recipients-file /media/backup.pub")

	r.release(2, 0)
	r.request(0)
	r.disk("/media/nov", "")
	r.fleet(0, "bundle import /media/nov --name nov --store host2")
	r.request(0)
	r.disk("/media/dec", "--add lab-extra").Has("continues +snapshot nov")
	r.disk("/media/jan", "--add lab-extra --after /media/dec")

	survivor := r.hosts[1]
	for _, path := range []string{credential, lab.RootKey, "/media/backup.key", "/media/acme.backup"} {
		r.desk.CopyTo(survivor, path)
	}
	r.carry(r.desk, survivor, "/media/dec", "/media/jan")
	r.desk.PowerOff()
	r.desk = survivor

	survivor.Kill()
	r.typed(0, restore+withRoot)
	survivor.StartAgent()
	r.until(survivor, "fleet run host2 -- true && echo reached", "reached\n")

	// A disk that was really skipped is still named, and defines no snapshot.
	r.fleet(1, "bundle import /media/jan --name jan").Has("the bundle of .*, which the fleet does not have")
	r.fleet(0, "snapshot ls -o name").Has("^$")

	r.fleet(0, "bundle import /media/dec --name dec").Has("snapshot nov, whose files the restored fleet does not list")
	r.patch(0, "host2 --snapshot dec").Has(`lab-app.all +upgrade +1 +2`)
}
