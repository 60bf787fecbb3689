package engine

// A rollout tries a new revision of an association: first on its canaries, if it has any, and then on
// the other hosts (rollout.go). This file decides whether a finished rollout has passed. If so, it sets
// Activated in the rollout's record, r.e, and hosts apply that revision from then on.

import (
	"fleet/node/fleet"
	"fleet/node/spec/association"
)

// activate decides whether a rollout that ran to its end has passed.
func (r *associationRun) activate() {
	task := &r.window.Tasks[0]
	hasCanaries := task.Canary > 0 || task.CanaryHosts != nil

	switch {
	case r.followsSSM():
		r.e.Activated = true
	case r.e.Status == fleet.ExecutionIncomplete && r.e.Steps[0].Counts.Offline > 0 && hasCanaries:
		// All hosts were canaries, and one is reported unreachable. Only the leader vouches for that
		// report, so it must not let the revision pass.
		r.e.Status = fleet.ExecutionFailed
		r.e.Reason = "a canary was unreachable"
	case r.e.Status == fleet.ExecutionSuccess, r.e.Status == fleet.ExecutionIncomplete:
		r.e.Activated = true
	default:
		r.activateIfTolerated(hasCanaries)
	}
}

// activateIfTolerated passes an unsuccessful rollout if every host was started, no canary failed,
// and the failures are within MaxErrors.
func (r *associationRun) activateIfTolerated(hasCanaries bool) {
	rounds := r.tally(association.TaskName) // the combined results of its commands
	if rounds.hosts == 0 || rounds.status != fleet.ExecutionFailed {
		return // it did not get past its canaries, or was canceled or cut off
	}
	if rounds.reason != "" {
		return // more went wrong than ordinary failures, such as a forged result
	}

	// If no step followed the first, all hosts were canaries.
	onlyCanaries := hasCanaries && r.lastStep(association.TaskName) == &r.e.Steps[0]
	switch {
	case rounds.cancelled > 0:
		r.e.Reason = "its command was cancelled"
	case onlyCanaries:
		r.e.Reason = "a canary did not succeed"
	case rounds.failed > rounds.allowedFailures(rounds.hosts):
		r.e.Reason = rounds.exceededReason()
	case !rounds.unstarted:
		r.e.Activated = true
		r.e.Reason = "the failures are within MaxErrors " + rounds.maxErrors
	}
}
