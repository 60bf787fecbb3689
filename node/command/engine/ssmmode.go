package engine

// An association in fleet.ModeSSM activates every rollout that runs to its end, whatever its results,
// and can start a runbook instead of a command. Package association explains who keeps its schedule.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/raftfsm/state"
)

// followsSSM reports whether the run is a rollout of an association in fleet.ModeSSM.
func (r *run) followsSSM() bool {
	return r.association != nil && association.FollowsSSM(r.association)
}

// isLastActive reports whether the revision of the last rollout, which must exist, is the active one.
func isLastActive(rollouts state.Rollouts) bool {
	return rollouts.Active != nil && rollouts.Active.Revision == rollouts.Last.Revision
}

// holdsHosts reports whether hosts must wait for another rollout, instead of applying the active
// revision by themselves. There must be an active rollout.
func holdsHosts(v state.View, rollouts state.Rollouts) bool {
	version := v.SourceOf(&rollouts.Last.Execution)
	if version == nil {
		return false
	}
	a, err := association.Parse(v.DefinedContent(version.Content))
	if err != nil || !association.FollowsSSM(a) { // AssociationProblem reports the error
		return false
	}

	// The rollout of a change was interrupted. Hosts would undo it by applying the old revision.
	if !isLastActive(rollouts) {
		return true
	}

	// The hosts that MaxErrors held back would all start at once.
	return association.HasLimits(a) && rollouts.Active.Hosts.Counts.NotStarted > 0
}

// mayHaveMissed reports whether a host was offline during a rollout, or has joined or changed since it
// started. Only the host knows whether it has run the revision anyway.
//
// The rollout's commands would be more exact, but they are pruned while voters keep their Catalog, and
// all voters must give a host the same list.
func mayHaveMissed(rollout *state.Execution, n *fleet.Node) bool {
	return n.Index > rollout.Created || slices.Contains(rollout.Hosts.Offline, n.ID)
}

// bindAssociation is bind for the task of an association. For a runbook, which is bound step by step
// in its own runs, the result has only the permission that selects hosts.
func (r *run) bindAssociation(task *fleet.WindowTask) (*bound, error) {
	if task.Runbook == "" {
		return r.bind(task, nil)
	}
	if err := r.checkRunbookTask(task); err != nil {
		return nil, err
	}
	return &bound{need: anyCommand}, nil
}

// RunsByHost returns the runs of a runbook that a rollout started, by their target.
func RunsByHost(v state.View, rollout *state.Execution) map[fleet.NodeID]*state.Execution {
	runs := map[fleet.NodeID]*state.Execution{}
	for i := range rollout.Steps {
		for child := range childrenOf(v, &rollout.Execution, i) {
			runs[fleet.NodeID(child.Run.Target)] = child
		}
	}
	return runs
}

// IsTargetless reports whether a rollout, whose version must exist, ran a runbook without hosts.
func IsTargetless(v state.View, rollout *state.Execution) bool {
	version := v.SourceOf(&rollout.Execution)
	a, err := association.Parse(v.DefinedContent(version.Content))
	return err == nil && association.IsTargetless(a)
}
