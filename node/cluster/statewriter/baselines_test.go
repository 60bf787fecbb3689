package statewriter

import (
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// The state can change before the command is proposed, so that Apply would accept it unchecked.
func TestPatchCheckFailsWithItsDryRun(t *testing.T) {
	c, proof := withRule(fleet.AccessRule{}, func(*state.Txn) {})
	c.cfg.FSM = c.cfg.FSM.Draft() // a draft needs no quorum
	doc, err := document.Parse([]byte(`{"schemaVersion": "2.2",
		"mainSteps": [{"action": "fleet:patch", "name": "p", "inputs": {"operation": "Scan"}}]}`))
	testcheck.NoError(t, err)

	rejected := &entry.SendCommand{Authority: entry.Authority{Proof: proof}}
	if c.checkPatchSteps(t.Context(), &entry.SendCommandV1{DocumentName: "scan"}, doc, rejected) == nil {
		t.Error("the check passed without resolving the targets")
	}
}
