package snapshots

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/spec/snapshot"
	"fleet/raftfsm/state"
)

func TestRunKeepsTheDefaultThatItStartedWith(t *testing.T) {
	store := state.New()
	txn := store.Write()
	txn.PutDefineRequest(&state.DefineRequest{Index: 1})
	version := func(n uint32, stamp int64, name string) fleet.DefinitionVersion {
		content := snapshot.Encode(&snapshot.Label{Snapshot: name})
		txn.PutDefinedContent(content)
		return fleet.DefinitionVersion{N: n, Index: 1, Stamp: stamp, Content: fleet.Sum(content)}
	}
	versions := []fleet.DefinitionVersion{version(1, 10, "dec"), version(2, 20, "jan")}
	txn.PutDefinition(&fleet.Definition{Type: fleet.SnapshotDefaultType, Name: snapshot.DefaultName, Versions: versions})
	txn.Commit()

	for started, want := range map[int64]string{5: "dec", 19: "dec", 20: "jan", state.Present: "jan"} {
		if got := store.DefaultSnapshot(started); got != want {
			t.Errorf("a run that started at %d uses %q, want %q", started, got, want)
		}
	}
}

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
