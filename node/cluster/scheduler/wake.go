package scheduler

// Every result from a host changes its command, but few results advance an execution. Finding that out
// is costly, because a derivation verifies the record's signatures and parses its definition. So a
// command wakes the scheduler only when it starts or ends, or when a host rejects it, which can halt a
// rollout. The scheduler notices anything else within busyCheck.

import (
	"context"
	"maps"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/raftfsm/state"
)

// awaitChange waits until the state differs from the snapshot seen in a way that may give the
// scheduler work, or until the timeout. Commands matter only if there are jobs for them to advance.
func (s *Scheduler) awaitChange(ctx context.Context, seen *state.Store, hasJobs bool, timeout time.Duration) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()

	// A snapshot's watches also fire for the changes that have happened since it was taken.
	definitions := seen.WatchDefinitions()
	executions := seen.WatchExecutions()
	var commands <-chan struct{}
	if hasJobs {
		commands = seen.WatchCommands()
	}

	before := rejectionsByOpenCommand(seen)
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			return
		case <-definitions:
			return
		case <-executions:
			return
		case <-seen.Abandoned():
			return
		case <-commands:
		}

		current := s.host.FSM().Store().Snapshot()
		if !maps.Equal(before, rejectionsByOpenCommand(current)) {
			return
		}
		commands = current.WatchCommands()
		sleep.For(ctx, minPause)
	}
}

// rejectionsByOpenCommand has an entry for each open command, even if no host has rejected it.
func rejectionsByOpenCommand(store *state.Store) map[fleet.CommandID]int {
	rejections := map[fleet.CommandID]int{}
	for _, c := range store.OpenCommands() {
		rejections[c.ID] = c.Count(fleet.Undeliverable)
	}
	return rejections
}
