package scheduler

// This file starts event-triggered runs. node/feature/triggers finds and confirms the events.

import (
	"context"

	"fleet/node/command/engine"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// Observer returns the run that an event asks for, if this voter can confirm the event itself.
type Observer func(ctx context.Context, store *state.Store, key rpc.EventKey) (*engine.Triggered, error)

// Starter returns a function that the leader calls to start the run that an event triggers, if
// any. That function is not safe for concurrent use.
func (s *Scheduler) Starter(ctx context.Context) func(rpc.EventKey) error {
	// All hosts can look offline to a new leader, so a hostView gives them time to report. That time
	// counts from the first reset, which must therefore happen now and not at the first event.
	hosts := &hostView{host: s.host, ctx: ctx}
	hosts.reset()

	return func(key rpc.EventKey) error {
		hosts.reset() // do not reuse the heartbeats that were fetched for the previous event
		var noEarlierFailure obstacle
		return s.propose(ctx, job{event: &key}, hosts, noEarlierFailure)
	}
}
