package raftfsm

// A snapshot may come from a compromised voter, which could make work run twice by omitting the
// executions that show that it is done. This file rejects such a snapshot. It covers the scheduled runs
// of maintenance windows, and the rollouts of associations (configurations that hosts enforce).
//
// r.old is this replica's own state, whose rows are called "known", and r.step holds the snapshot's
// rows. An execution's Created and a version's Index are positions in the Raft log.

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// checkScheduledRuns requires that each window keeps its newest scheduled run. Without it, the
// window would run again.
func (r *restorer) checkScheduledRuns() error {
	for _, known := range r.old.Executions() {
		if known.Type != fleet.WindowType || !known.Scheduled() {
			continue
		}
		if r.step.Execution(known.ID) != nil {
			continue // the snapshot has this run
		}
		if version := r.step.Window(known.Name); version == nil || version.Index > known.Created {
			continue // the window was removed or changed after this run
		}

		// The snapshot may omit this run only if it has a later one.
		newest := newestScheduled(r.step.ExecutionsOf(known.Type, known.Name))
		if newest == nil || newest.Created < known.Created || r.wasOlder(newest, known) {
			return fmt.Errorf("run %s of window %s would be lost", known.ID, known.Name)
		}
	}
	return nil
}

// checkRollouts requires that no association goes back to an earlier revision, or repeats a rollout.
func (r *restorer) checkRollouts() error {
	for _, d := range r.old.DefinitionsOfType(fleet.AssociationType) {
		if r.losesAnyRollout(r.old.Rollouts(d.Name), r.step.Rollouts(d.Name)) {
			return fmt.Errorf("a rollout of association %s would be lost", d.Name)
		}
	}
	return nil
}

// losesAnyRollout compares the three rollouts that determine the state of an association: the last one
// that finished, the active one that hosts apply, and the open one that is in progress.
func (r *restorer) losesAnyRollout(known, restored state.Rollouts) bool {
	if r.losesRollout(known.Last, restored.Last) || r.losesRollout(known.Active, restored.Active) {
		return true
	}

	// A rollout that was open may have finished since, and is then the last one.
	return r.losesRollout(known.Open, restored.Open) && r.losesRollout(known.Open, restored.Last)
}

// losesRollout reports whether a rollout that this replica knows is later than its counterpart in
// the snapshot. That matters only while the snapshot has the version that was rolled out.
func (r *restorer) losesRollout(known, restored *state.Execution) bool {
	if known == nil || known.Revision == "" { // a rollout that never started has no revision
		return false
	}
	return r.step.SourceOf(&known.Execution) != nil && known.Follows(restored)
}

// wasOlder reports whether e precedes other in this replica's own state. The snapshot's row
// indexes are not signed, so they cannot be trusted.
func (r *restorer) wasOlder(e, other *state.Execution) bool {
	known := r.knownExecution(e)
	return known != nil && known.Created < other.Created
}
