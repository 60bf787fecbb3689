package engine

// What the rollout of an association would do, for the API.

import (
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/raftfsm/state"
)

// StartProblem reports why an Outdated association cannot start its rollout now, or nil.
func StartProblem(v state.View, in Input) error {
	r := newAssociationRun(&run{View: v, in: in})
	_, err := r.startRolloutIfDue()
	return err
}

// IntendedHostFilter returns a predicate for the hosts that would apply an association if it were
// active. Without an owner, it matches all targeted hosts.
func IntendedHostFilter(v state.View, a *fleet.Association, owner *fleet.Operator, eligible []fleet.NodeID) func(*fleet.Node) bool {
	active := &Active{Association: a, permitted: func(*fleet.Node) bool { return true }}
	if owner != nil {
		r := &run{View: v, owner: owner, in: Input{Eligible: eligible}}
		active.permitted = r.permittedHostFilter(partialPermission(&association.Rollout(a).Tasks[0]))
	}
	return active.Selector(v)
}
