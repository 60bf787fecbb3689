package patchrun

import (
	"testing"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

func TestOnlyTheSameOperatorContinuesARun(t *testing.T) {
	txn := state.New().Write()
	defer txn.Abort()
	txn.PutCommand(&fleet.Command{ID: "first", Operator: "ada"})
	for operator, want := range map[fleet.OperatorName]fleet.CommandID{"ada": "first", "bob": "second"} {
		if got := First(txn.View, &fleet.Command{ID: "second", Operator: operator, Comment: Link("patch", "first")}).ID; got != want {
			t.Errorf("%s: got run %s, want %s", operator, got, want)
		}
	}
}
