package engine

// An association is a document that hosts apply on a schedule. Each change to it is a new revision,
// which the voters first send to the hosts in a rollout. Normally the revision becomes active, so that
// hosts go on applying it by themselves, only if that rollout passes.
//
// This file has the rules for fleet.ModeSSM, which imitates AWS SSM. In that mode, every rollout that
// runs to its end activates its revision, whatever its results. The association can also start a
// runbook instead of a command.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/raftfsm/state"
)

// followsSSM reports whether the run is a rollout of an association in fleet.ModeSSM.
func (r *associationRun) followsSSM() bool {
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

	// If MaxErrors stopped the rollout early, the remaining hosts must not start by themselves. They
	// would all run at once what has just failed on others.
	return association.HasLimits(a) && rollouts.Active.Hosts.Counts.NotStarted > 0
}

// mayHaveMissed reports whether a host was offline during a rollout, or has joined or changed since it
// started. Only the host knows whether it has run the revision anyway.
//
// The results of the rollout's commands would be more exact. But old commands are deleted, so the
// answer would depend on when a voter computed it, and all voters must give a host the same answer.
func mayHaveMissed(rollout *state.Execution, n *fleet.Node) bool {
	changedSinceStart := n.Index > rollout.Created // both are positions in the Raft log
	return changedSinceStart || slices.Contains(rollout.Hosts.Offline, n.ID)
}

// bindAssociation resolves the document and parameters of an association's task, and checks that the
// owner may run it. A runbook has no single document, and its own runs resolve each step later. Its
// result therefore has only the permission that the owner needs on each host.
func (r *associationRun) bindAssociation(task *fleet.WindowTask) (*bound, error) {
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
