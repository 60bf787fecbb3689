package inventorydb

// Each command of a client connects to any voter. After "fleet patch scan" has seen its results on one
// voter, "fleet patch status" must not get older ones from another. So before a follower answers a query,
// it waits briefly until it has copied the reports that the leader has by then. The leader can itself be
// behind the voter that the scan asked, so it first finishes the fetches that hosts have announced.

import (
	"context"
	"sync/atomic"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
)

const (
	catchUpTime = 2 * time.Second // after this, a follower answers with what it has
	catchUpPoll = 10 * time.Millisecond

	// fetchTime is the leader's limit. It is shorter, so that a slow host leaves a follower time to copy the other reports.
	fetchTime = catchUpTime / 2

	// catchUpRest is how long queries do not wait after a wait was in vain. One command can make dozens of them.
	catchUpRest = 30 * time.Second
)

// limitedWait is a wait that queries skip for catchUpRest after it has timed out.
type limitedWait struct {
	timedOut atomic.Pointer[time.Time]
}

// run calls wait with a context that ends after limit.
func (w *limitedWait) run(ctx context.Context, limit time.Duration, wait func(context.Context)) {
	if last := w.timedOut.Load(); last != nil && time.Since(*last) < catchUpRest {
		return
	}

	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	wait(limited)

	if limited.Err() != nil && ctx.Err() == nil {
		w.timedOut.Store(new(time.Now()))
	}
}

// copier is what queries share with the goroutine that copies reports from the leader.
type copier struct {
	position atomic.Pointer[copyPosition] // nil before the first copy
	wake     chan struct{}                // ends a pause
	wait     limitedWait
}

// copyPosition is the number of a report in the sequence of one process of the leader.
type copyPosition struct {
	boot string
	last int64
}

// pause waits for copyPause, or until a query needs the next copy.
func (c *copier) pause(ctx context.Context) {
	select {
	case <-time.After(copyPause):
	case <-c.wake:
	case <-ctx.Done():
	}
}

// reached reports whether the reports up to a position have been copied.
func (c *copier) reached(want copyPosition) bool {
	have := c.position.Load()
	return want.last == 0 || (have != nil && have.boot == want.boot && have.last >= want.last)
}

// awaitLeadersReports waits until this voter has the reports that were announced to the leader. A query
// works without that, as it does without a leader.
func (d *DB) awaitLeadersReports(ctx context.Context) {
	leader := d.host.Leader()
	if leader == "" {
		return
	}
	if leader == d.host.ID() {
		d.awaitOwnFetches(ctx)
		return
	}

	d.copier.wait.run(ctx, catchUpTime, func(ctx context.Context) {
		newest, err := d.callLeader(ctx, leader, &rpc.InventoriesRequest{Newest: true})
		if err == nil {
			d.copier.await(ctx, copyPosition{boot: newest.Boot, last: newest.Last})
		}
	})
}

// awaitOwnFetches waits for the reports that hosts have announced to this voter.
func (d *DB) awaitOwnFetches(ctx context.Context) {
	d.fetchWait.run(ctx, fetchTime, d.AwaitFetches)
}

// await returns once a position is reached, or ctx is done.
func (c *copier) await(ctx context.Context, want copyPosition) {
	if c.reached(want) {
		return
	}

	select {
	case c.wake <- struct{}{}:
	default: // already signaled
	}
	for !c.reached(want) {
		if !sleep.For(ctx, catchUpPoll) {
			return
		}
	}
}
