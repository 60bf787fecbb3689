package snapshots

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/raftfsm/state"
)

func TestOldRunDoesNotPinASnapshot(t *testing.T) {
	const began = time.Hour
	for sent, want := range map[time.Duration]time.Duration{
		began + 23*time.Hour: began,
		began + 25*time.Hour: began + 25*time.Hour,
	} {
		first := fleet.Command{
			ID: "first", Created: int64(began), DocumentName: definition.PatchDocument,
			Parameters: wire.MustMarshal(wire.StringMap{"Operation": {fleet.PatchInstall}, "FirstSeen": {"later-hosts web1"}}),
		}
		second := first
		second.ID = "second"
		second.Created = int64(sent)
		second.Comment = "patch (run first)"

		store := state.New()
		txn := store.Write()
		txn.PutCommand(&first)
		txn.PutCommand(&second)
		txn.Commit()

		if got := time.Duration(runStart(store, "second", "web1")); got != want {
			t.Errorf("a command sent at %s uses the labels of %s, want %s", sent, got, want)
		}
	}
}
