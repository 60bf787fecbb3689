package enrollment

import (
	"os"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/state"
)

func TestHostPartsOmitVoterKeys(t *testing.T) {
	parts := must[map[string][]byte](t)(newLostFleet(t).dir.HostParts())
	for _, name := range []string{"host/keys/quorum.key", "host/keys/issuer.key"} {
		if parts[name] != nil {
			t.Errorf("a scheduled backup would contain %s", name)
		}
	}
}

func TestHostPartsRejectDamagedFiles(t *testing.T) {
	for _, name := range hostFiles {
		t.Run(name, func(t *testing.T) {
			dir := newLostFleet(t).dir
			testcheck.NoError(t, os.Truncate(dir.File(name), 0))
			_, err := dir.HostParts()
			testcheck.Error(t, err, fleet.Corrupt, "cannot be backed up")
		})
	}
}

// A manual backup has the host's key, but not the keys that it votes and issues certificates with.
func TestBackupPartsOmitVoterKeys(t *testing.T) {
	f := newLostFleet(t)
	store := f.fsm.Store()

	parts := must[map[string][]byte](t)(BackupParts(f.dir.Path(), store.Fleet().ID))

	testcheck.NoError(t, CheckBackupHost(parts, store))
	for name, want := range map[string]bool{"host/keys/agent.key": true, "host/keys/quorum.key": false, "host/keys/issuer.key": false} {
		if got := parts[name] != nil; got != want {
			t.Errorf("the backup has %s: %t, want %t", name, got, want)
		}
	}
}

// The data directory is that of a removed voter. A restore would reject its keys, so the backup does too.
func TestBackupOfRemovedHost(t *testing.T) {
	f := newLostFleet(t)
	parts := must[map[string][]byte](t)(BackupParts(f.dir.Path(), f.fsm.Store().Fleet().ID))

	err := CheckBackupHost(parts, state.New())

	testcheck.Error(t, err, fleet.Conflict, "no longer in the fleet")
}
