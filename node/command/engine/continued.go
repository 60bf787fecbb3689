package engine

// An association with ContinueFrom takes over from another system, which has already run it. Each
// revision becomes active without a command, because a repeated import cannot be told from an edit. Hosts
// must not make up for the run that they never had.

import (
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
