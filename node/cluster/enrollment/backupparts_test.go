package enrollment

import (
	"os"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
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

// A manual backup has a voter's quorum key only while a release that requires it could restore the state.
func TestKeysToBackUp(t *testing.T) {
	f := newLostFleet(t)
	store := f.fsm.Store()
	parts := must[map[string][]byte](t)(BackupParts(f.dir.Path(), store.Fleet().ID))

	for _, level := range []uint32{entry.Level7 - 1, entry.Level7} {
		txn := store.Write()
		txn.SetFeatures(level, store.LastStamp())
		txn.Commit()

		got := must[map[string][]byte](t)(KeysToBackUp(parts, store))

		want := level < entry.Level7
		if has := got["host/keys/quorum.key"] != nil; has != want || got["host/keys/agent.key"] == nil {
			t.Errorf("level %d: got %d parts, with the quorum key: %t; want the agent key, and the quorum key: %t", level, len(got), has, want)
		}
	}
}

// The data directory is that of a removed voter. A restore would reject its keys, so the backup does too.
func TestKeysToBackUpOfRemovedHost(t *testing.T) {
	f := newLostFleet(t)
	parts := must[map[string][]byte](t)(BackupParts(f.dir.Path(), f.fsm.Store().Fleet().ID))

	_, err := KeysToBackUp(parts, state.New())

	testcheck.Error(t, err, fleet.Conflict, "no longer in the fleet")
}
