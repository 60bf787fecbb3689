package statewriter

import (
	"testing"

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
	testcheck.NoError(t, check(entry.PatchLevel-1, "RASPBIAN"))
	testcheck.Error(t, check(entry.PatchLevel-1, "MACOS"), fleet.Conflict, "requires release 0.4.0")
	testcheck.NoError(t, check(entry.PatchLevel, "MACOS"))
}
