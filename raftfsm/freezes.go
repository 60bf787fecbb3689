package raftfsm

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// ReadsFreeze reports whether a change freeze is visible to a principal. Principals that can
// start or stop work see all freezes, because a freeze explains why work does not run.
func ReadsFreeze(by *fleet.Operator, name string) bool {
	readsAll := []string{
		policy.ReadFleet,
		policy.SignalExecution,
		policy.SendCommand,
		policy.CancelCommand,
		policy.DefineWindow,
		policy.DefineAssociation,
		policy.DefineRunbook,
	}

	may := policy.Of(by)
	if slices.ContainsFunc(readsAll, may.Has) {
		return true
	}
	return may.Allows(policy.Request{Operation: entry.DefineOperation + fleet.FreezeType, Name: name})
}
