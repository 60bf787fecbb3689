package engine

// An association with ContinueFrom takes over from another system, which has already run it. Each
// revision becomes active without a command, because a repeated import cannot be told from an edit. Hosts
// must not make up for the run that they never had.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/raftfsm/state"
)

func takeoverReason(a *fleet.Association) string {
	if a.Schedule == fleet.ScheduleOnce {
		return "it has ContinueFrom, so only hosts that join later apply it"
	}
	return "it has ContinueFrom, so it waits for the next scheduled time"
}

// IsDeferred reports whether a, the newest version of an association, has become active through
// ContinueFrom, and the voters have not run it since.
func IsDeferred(v state.View, name string, a *fleet.Association) bool {
	source := v.Newest(fleet.AssociationType, name).Index
	rollouts := v.Rollouts(name)
	if !association.Continues(a) || rollouts.Open != nil || rollouts.Active == nil || rollouts.Active.Source != source {
		return false
	}

	hasRun := func(e *state.Execution) bool { return e.Revision == rollouts.Active.Revision && len(e.Steps) > 0 }
	return !slices.ContainsFunc(v.ExecutionsOf(fleet.AssociationType, name), hasRun)
}

// noteTakeover keeps hosts from starting the first run of a revision that was activated without one.
func (a *Active) noteTakeover(active *state.Execution) {
	if !association.Continues(a.Association) || len(active.Steps) > 0 {
		return
	}

	a.catchUpWith = nil
	if a.Association.Schedule == fleet.ScheduleOnce {
		// The fleet has no result for the earlier hosts, and will get none. If they were assigned the
		// association and held back, they would be unknown forever.
		a.enrolledAfter = active.Stamp
	}
}
