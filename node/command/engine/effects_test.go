package engine

import (
	"testing"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// The voters have signed a run's record, which stores a parameter. The change travels beside the
// record, where a leader could leave it out or replace it with one that nobody signed.
func TestLeaderCannotForgeTheEffectOfARun(t *testing.T) {
	for name, forge := range map[string]func(*entry.Derive){
		"left out": func(e *entry.Derive) { e.Effect = nil },
		"unsigned": func(e *entry.Derive) { e.Effect.Attestation.Signatures = nil },
	} {
		w := newFleet(t)
		w.define("ada", fleet.RunbookType, "r", book(putStep("Name: /app/v, Value: signed")))
		w.signal("ada", w.startSignal("r", fleet.RunbookInput{}))
		record := w.signedRecord(Input{Execution: w.run})
		forge(record)
		encoded, err := entry.Encode(record)
		testcheck.NoError(t, err)

		answer := w.fsm.Apply(&raft.Log{Index: w.fsm.Applied() + 1, Type: raft.LogCommand, Data: encoded}).(raftfsm.Answer)

		stored := w.view().Definition(definition.Parameter, "/app/v")
		if fleet.KindOf(answer.Err) != fleet.Unauthenticated || stored != nil {
			t.Errorf("%s: got %v and the parameter %v, want Unauthenticated and no parameter", name, answer.Err, stored)
		}
	}
}
