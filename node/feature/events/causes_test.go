package events

import (
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func TestFailedAssociationHasACause(t *testing.T) {
	const cause = "step config: no space left on device"
	store := state.New()
	change(store, func(txn *state.Txn) {
		txn.PutCommand(&fleet.Command{ID: sampleCommand, Ended: 1, Targets: []fleet.NodeID{findingHost.ID}})
		txn.PutShard(&state.Shard{Command: sampleCommand, Rows: []fleet.Invocation{{State: fleet.Failed, Reason: cause}}})
		txn.PutExecution(&state.Execution{Execution: fleet.Execution{
			ID: "run", Type: fleet.AssociationType, Name: "ntp", Steps: []fleet.ExecutionStep{{Command: sampleCommand}},
		}})
	})

	rollout := fleet.Activity{
		Action: fleet.ActionExecution, Outcome: "Failed", Target: "ntp",
		Detail: map[string]string{"Type": fleet.AssociationType, "Execution": "run", "Version": "4", "Failed": "1"},
	}
	line, err := Parse(store.View, entry.EncodeLine(&fleet.AuditRecord{Activity: rollout}))
	testcheck.NoError(t, err)

	for _, permitted := range []bool{true, false} {
		line.ReadsRuns = func(name string, version uint32, _ fleet.NodeID) bool {
			return permitted && name == "ntp" && version == 4
		}
		if text := jsonText(line.All()); strings.Contains(text, cause) != permitted {
			t.Errorf("permitted %t: %s", permitted, text)
		}
	}

	line.ReadsRuns = nil
	line.OmitCauses = true
	if text := jsonText(line.All()); strings.Contains(text, cause) {
		t.Errorf("without causes: %s", text)
	}
}
