package engine

import (
	"testing"

	"fleet/node/lib/wire"
	"fleet/raftfsm/state"
)

// A leader asks for the record of a running runbook again. Only its sequence number changes.
func TestRepeatChangesNothing(t *testing.T) {
	w := newWorld(t)
	w.runbook("ada", shell("job", "a", "true"))
	want := w.execution().Execution
	want.Sequence++

	w.step(Input{Execution: w.run, Repeat: true})

	if got := w.execution().Execution; string(wire.MustMarshal(&got)) != string(wire.MustMarshal(&want)) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// A forged snapshot has brought a record that the current voters did not sign. A leader cannot get their
// signatures by asking them to repeat it.
func TestRepeatNeedsAnEndorsedRecord(t *testing.T) {
	w := newWorld(t)
	w.runbook("ada", shell("job", "a", "true"))
	forged := *w.execution()
	forged.Signatures = nil
	w.write(func(txn *state.Txn) { txn.PutExecution(&forged) })

	if e := w.signedRecord(Input{Execution: w.run, Repeat: true}); e != nil {
		t.Error("got a record to sign, want none")
	}
}
