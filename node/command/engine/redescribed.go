package engine

// Hosts run an association with the schedule "once" or "boot" again whenever its revision changes. A
// version that differs only in its description therefore becomes active without a command, and with
// the revision of its predecessor.

import (
	"slices"

	"fleet/node/spec/association"
	"fleet/raftfsm/state"
)

const reasonRedescribed = "only its description or severity changed, so it does not run again"

// keptRevision returns the active revision if the rollout that is about to start keeps it, or else "".
// That includes a later run of a version that has inherited its revision.
func (r *associationRun) keptRevision() string {
	active := r.activeWithSameUses()
	if active != nil && (active.Source == r.e.Source || r.isRedescribed()) {
		return active.Revision
	}
	return ""
}

// activeWithSameUses returns the active rollout if it read the same definitions as r.uses, which must be final.
func (r *associationRun) activeWithSameUses() *state.Execution {
	active := r.Rollouts(r.e.Name).Active
	if active == nil || !slices.Equal(active.Uses, r.uses) {
		return nil
	}
	return active
}

// isRedescribed reports whether the rollout that is about to start has nothing to run.
func (r *associationRun) isRedescribed() bool {
	active := r.activeWithSameUses()
	if active == nil || !r.e.Scheduled() { // an operator has asked for the run
		return false
	}

	// After a rollout that did not pass, some hosts may have run another revision.
	if active.ID != r.Rollouts(r.e.Name).Last.ID {
		return false
	}

	before, err := association.Parse(r.DefinedContent(r.SourceOf(&active.Execution).Content))
	return err == nil && association.OnlyRedescribed(before, r.association)
}
