package runcmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/lib/sleep"
)

// departPoll is how often Depart checks whether all results are acknowledged.
const departPoll = 50 * time.Millisecond

// errDeparted ends commands like a cancel, but only hangs up sessions; see Cancelled.
var errDeparted = fmt.Errorf("%w: the host is leaving its fleet", errCancelled)

// Settled is like Open, but first waits for deliveries in progress. Once the Clock stops
// providing fleet time, the count cannot grow.
func (r *Runner) Settled() int {
	r.deliveries.Lock()
	defer r.deliveries.Unlock()
	return r.Open()
}

// Depart cancels every unfinished command and waits until all results are acknowledged or ctx
// is done. It is used when the host leaves the fleet; the Clock must already have stopped
// providing fleet time, so that nothing new starts. It returns the number of commands canceled
// and of results still unacknowledged.
func (r *Runner) Depart(ctx context.Context) (ended, left int) {
	ended = r.Settled()

	r.mu.Lock()
	for _, stop := range r.running {
		stop(errDeparted)
	}
	waiting := slices.AppendSeq(slices.Clone(r.queue), maps.Keys(r.staged))
	r.mu.Unlock()

	for _, k := range waiting {
		r.finishWaiting(ctx, k, cancelledOutcome(""))
	}

	for {
		r.mu.Lock()
		// A worker may have dequeued a command in the meantime.
		for stop := range maps.Values(r.running) {
			stop(errDeparted)
		}
		left = r.open + r.unreported
		r.mu.Unlock()

		if left == 0 || !sleep.For(ctx, departPoll) {
			return ended, left
		}
	}
}

// commandCancelled reports whether a command's context was canceled by a voter or because the host is
// leaving the fleet.
func commandCancelled(running context.Context) bool {
	return errors.Is(context.Cause(running), errCancelled)
}
