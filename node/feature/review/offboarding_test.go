package review

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// Kim has requested a run of a runbook that the service account bot owns. The voters have not
// started it yet, so its record has no owner. Removing either of them ends it.
func TestRevocationNamesARunThatWasJustRequested(t *testing.T) {
	for _, removed := range []string{"bot", "kim"} {
		w := newWorld(t)
		w.addOperator("kim", "admin")
		w.putOperator(entry.PutOperatorV1{Name: "bot", Service: true, Roles: []string{"admin"}})

		content := []byte(`{"schemaVersion": "0.3", "mainSteps": [{"name": "wait", "action": "aws:pause"}]}`)
		item := entry.DefineItemV1{Name: "book", SHA256: fleet.Sum(content).String(), Attributes: map[string]string{fleet.OwnerAttribute: "bot"}}
		define := &entry.Define{Type: fleet.RunbookType, Contents: [][]byte{content}}
		define.Authority = w.signed("ada", define.Operation(), entry.DefineV1{Items: []entry.DefineItemV1{item}})
		w.must(define)

		start := entry.SignalV1{Action: fleet.SignalStart, Type: fleet.RunbookType, Name: "book", Version: 1, Content: "{}"}
		w.must(&entry.Signal{Authority: w.signed("kim", policy.SignalExecution, start)})
		before := w.fsm.Store().Snapshot().View

		w.must(&entry.DeleteOperator{Authority: w.signed("ada", "DeleteOperator", entry.DeleteOperatorV1{Name: removed})})

		all := Visible{Execution: func(*fleet.Execution) bool { return true }}
		got := OpenWorkConsequences(before, w.view(), w.stamp(), all)
		if len(got) != 1 || got[0].Effect != fleet.EffectEnds {
			t.Errorf("removing %s: got %+v, want one run that ends", removed, got)
		}
	}
}
