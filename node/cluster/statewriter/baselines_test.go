package statewriter

import (
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func TestBaselineLevel(t *testing.T) {
	check := func(level uint32, system string) error {
		c, _ := withRule(fleet.AccessRule{}, func(txn *state.Txn) { txn.SetFeatures(level, 1) })
		return checkBaseline(c.cfg.FSM.Store().View, []byte("OperatingSystem: "+system))
	}
	testcheck.NoError(t, check(entry.Level6-1, "RASPBIAN"))
	testcheck.Error(t, check(entry.Level6-1, "MACOS"), fleet.Conflict, "requires release 0.4.0")
	testcheck.NoError(t, check(entry.Level6, "MACOS"))
}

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
