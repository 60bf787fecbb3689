package engine

import (
	"fleet/node/ssm"
	"fleet/raftfsm/state"
)

// RolloutRequest returns the command that hosts repeat after the rollout of an association, without
// its targets. It returns nil if the rollout can no longer be bound, or runs a runbook.
func RolloutRequest(v state.View, rollout *state.Execution) *ssm.SendCommandRequest {
	if v.SourceOf(&rollout.Execution) == nil {
		return nil
	}

	a := newAssociationRun(&run{View: v, e: rollout.Execution}).bindActive(rollout.Stamp)
	if a == nil || a.bound == nil {
		return nil
	}
	return a.bound.req
}
