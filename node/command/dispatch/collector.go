package dispatch

// The replicated state has one row for each target of a command, with its state and result. A log
// entry for every change of a row would be too slow for a large command, so the leader collects them.
// One entry holds rows of one shard: a block of fleet.ShardSize consecutive targets.
//
// A result's details, such as its output, stay outside the log, and the row has only their digest.
// They are stored before the row is committed, and copied to a second voter before the host gets
// its acknowledgement.

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

const (
	// markDelay delays logging that a host accepted a command, in case its result arrives first. A
	// short command then needs one row in the log instead of two.
	markDelay = 100 * time.Millisecond

	maxWaitingBytes = 32 << 20 // buffered detail bytes before backpressure applies

	maxWaiting = 64 * fleet.ShardSize // buffered rows before backpressure applies
	maxGroups  = 16                   // concurrent proposals
)

// item is an invocation row queued for the log.
type item struct {
	command  fleet.CommandID
	attempt  uint32
	row      fleet.Invocation
	due      time.Time           // when to flush; zero means immediately
	urgent   bool                // bypasses proposals in flight
	detail   []byte              // stored before the row is proposed
	expected int                 // flush as soon as this many rows are queued or proposed; 0 disables this
	reply    chan<- commitResult // must have a buffer of one; may be nil
}

type commitResult struct {
	index uint64
	err   error
}

// collector batches rows into one log entry per shard. Rows accumulate while proposals are in
// flight or until one is due, and are then flushed together. Urgent rows are flushed
// separately, along with the other queued rows of their shard.
type collector struct {
	cfg Config
	in  chan item
}

func newCollector(cfg Config) *collector {
	return &collector{cfg: cfg, in: make(chan item, fleet.ShardSize)}
}

// add queues a row, blocking while the queue is full. Only a leader drains the queue; on other
// hosts, ctx ends the wait.
func (c *collector) add(ctx context.Context, it item) error {
	select {
	case c.in <- it:
		return nil
	case <-ctx.Done():
		return fleet.Errorf(fleet.Unavailable, "too many results are waiting to be committed: %w", context.Cause(ctx))
	}
}

// queueStateUpdate queues a non-final state that a host reported. The update may be dropped; the host is
// then asked again and gives the same answer.
func (c *collector) queueStateUpdate(cmd *fleet.Command, index uint32, reported fleet.InvocationState, why string) {
	delay := markDelay
	if cmd.Staged() {
		delay = turnBatch // releasing other targets depends on this update
	}
	delay = max(delay, gatherTime(expectedRows(cmd, reported)))

	it := item{
		command: cmd.ID,
		attempt: cmd.Attempt,
		row:     fleet.Invocation{Index: index, State: reported, Code: -1, Reason: why},
		due:     c.cfg.Now().Add(delay),
	}
	select {
	case c.in <- it:
	default:
	}
}

// run batches and proposes the queued rows until ctx is done. At most one normal and one urgent
// batch are in flight. Rows that are still in the backlog at the end fail with NotLeader.
func (c *collector) run(ctx context.Context) {
	b := backlog{groups: map[shard]group{}}
	var normalDone, urgentDone chan struct{} // nil unless a batch of that kind is in flight
	var wg sync.WaitGroup
	defer wg.Wait()

	for {
		in := c.in
		if b.rows >= maxWaiting || b.bytes >= maxWaitingBytes {
			in = nil // apply backpressure
		}
		if urgentDone == nil && b.urgent {
			urgentDone = c.flush(ctx, &wg, b.take(group.urgent))
		}
		var timer <-chan time.Time
		if normalDone == nil && b.rows > 0 {
			timer = time.After(max(0, b.due.Sub(c.cfg.Now())))
		}

		select {
		case <-ctx.Done():
			for _, g := range b.groups {
				g.answer(commitResult{err: fleet.Errorf(fleet.NotLeader, "this host is no longer the leader")})
			}
			return
		case it := <-in:
			b.put(it)
		case <-normalDone:
			normalDone = nil
			b.proposed = 0
		case <-urgentDone:
			urgentDone = nil
		case <-timer:
			queued := b.rows
			normalDone = c.flush(ctx, &wg, b.take(anyGroup))
			b.proposed = queued - b.rows
		}
	}
}

// flush proposes groups in the background, and closes the returned channel when that is done.
func (c *collector) flush(ctx context.Context, wg *sync.WaitGroup, batch map[shard]group) chan struct{} {
	done := make(chan struct{})
	wg.Go(func() {
		defer close(done)
		c.propose(ctx, wg, batch)
	})
	return done
}

// propose commits one entry per shard, and replies to the waiters once a second voter has the
// details. Later proposals must not wait for that copy, so propose returns after the commits, and
// leaves the copy and the replies to goroutines in background.
func (c *collector) propose(ctx context.Context, background *sync.WaitGroup, batch map[shard]group) {
	var copied sync.WaitGroup
	if details := c.storeBatchDetails(batch); len(details) > 0 {
		copied.Go(func() { c.cfg.Copy(ctx, details) })
		background.Go(copied.Wait) // run must wait for the copy even if every proposal fails
	}

	var commits sync.WaitGroup
	for key, g := range batch {
		commits.Go(func() {
			index, err := c.commitGroup(ctx, key, g)
			if err != nil {
				c.cfg.Logger.Warn("failed to commit results", "command", key.command, "err", err)
				g.answer(commitResult{err: err})
				return
			}

			background.Go(func() {
				copied.Wait()
				g.answer(commitResult{index: index})
			})
		})
	}
	commits.Wait()
}

// commitGroup commits the rows of one shard, and returns the index of their log entry.
func (c *collector) commitGroup(ctx context.Context, key shard, g group) (uint64, error) {
	e := &entry.Results{Stamp: c.cfg.Now().UnixNano(), Command: key.command, Attempt: key.attempt}
	for _, w := range g {
		e.Rows = append(e.Rows, w.row)
	}
	slices.SortFunc(e.Rows, func(a, b fleet.Invocation) int { return cmp.Compare(a.Index, b.Index) })

	a, err := c.cfg.Propose(ctx, e)
	if err != nil {
		return 0, err
	}
	return a.Index, a.Err
}

func (c *collector) storeDetails(details [][]byte) error {
	if err := c.cfg.Keep(details); err != nil {
		return fleet.Errorf(fleet.Unavailable, "failed to store result details: %w", err)
	}
	return nil
}

// storeBatchDetails stores a batch's details and returns them. If that fails, it removes
// their rows from the batch, and their hosts report again.
func (c *collector) storeBatchDetails(batch map[shard]group) (details [][]byte) {
	for _, g := range batch {
		for _, w := range g {
			if len(w.detail) > 0 {
				details = append(details, w.detail)
			}
		}
	}
	if len(details) == 0 {
		return nil
	}

	err := c.storeDetails(details)
	if err == nil {
		return details
	}

	c.cfg.Logger.Warn("failed to commit results", "err", err)
	for key, g := range batch {
		for index, w := range g {
			if len(w.detail) > 0 {
				w.answer(commitResult{err: err})
				delete(g, index)
			}
		}
		if len(g) == 0 {
			delete(batch, key)
		}
	}
	return nil
}
