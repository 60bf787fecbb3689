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
	"fleet/raftfsm/entry"
)

const (
	catchUpTime = 2 * time.Second // after this, a voter answers with what it has
	catchUpPoll = 10 * time.Millisecond

	// catchUpRest is how long queries do not wait after a wait was in vain. One command can make dozens of them.
	catchUpRest = 30 * time.Second
)

// copier is what queries share with the goroutine that copies reports from the leader.
type copier struct {
	position atomic.Pointer[copyPosition] // nil before the first copy
	wake     chan struct{}                // ends a pause
	gaveUp   atomic.Pointer[time.Time]    // when a query last waited in vain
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
	if leader == "" || d.host.Store().Features() < entry.Level8 {
		return
	}
	if gaveUp := d.copier.gaveUp.Load(); gaveUp != nil && time.Since(*gaveUp) < catchUpRest {
		return
	}

	limited, cancel := context.WithTimeout(ctx, catchUpTime)
	defer cancel()

	if leader == d.host.ID() {
		d.AwaitFetches(limited)
	} else if newest, err := d.callLeader(limited, leader, &rpc.InventoriesRequest{Newest: true}); err == nil {
		d.copier.await(limited, copyPosition{boot: newest.Boot, last: newest.Last})
	}
	if limited.Err() != nil && ctx.Err() == nil {
		d.copier.gaveUp.Store(new(time.Now()))
	}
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
