package dispatch

// The targets of a large command are divided into branches. The leader sends each branch to one
// host, its relay, which forwards the command and returns the answers. The branches start
// gradually, so that answers arrive no faster than the leader can process them. Otherwise they
// would queue up, time out and be resent.

import (
	"context"
	"slices"
	"sync"
	"time"

	"fleet/node/command/relay"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// The window is how many targets may be unanswered: as many as answered in the last second,
// within these bounds. Answers then take about a second however slow the hosts or the leader are.
const (
	minWindow = 128
	maxWindow = 1024
)

var errBehind = fleet.Errorf(fleet.Unavailable, "the relays are behind schedule")

// startBranches starts a branch whenever the window has room, on a schedule that ends after half
// of the time that is left for delivery. A branch that misses its turn gets direct delivery:
// another relay would open new connections to hosts that are already overloaded.
func (k *fanout) startBranches(ctx context.Context, wg *sync.WaitGroup, plan [][]rpc.CarryItem) {
	began := time.Now()
	period := time.Unix(0, k.cmd.ReachBy()).Sub(k.d.cfg.Now()) / 2

	for i, branch := range plan {
		interval := period / time.Duration(len(plan))
		deadline := began.Add(interval * time.Duration(i))
		inTime, err := k.awaitWindow(ctx, deadline)
		if err != nil {
			return
		}
		if !inTime {
			// Reporting a failure makes the leader deliver to these targets directly.
			for _, item := range branch {
				k.passFirstOutcome(item.Index, outcome{err: errBehind})
			}
			continue
		}

		if items := k.start(branch); len(items) > 0 {
			wg.Go(func() { k.parent.Carry(ctx, [][]rpc.CarryItem{items}) })
		}
	}
}

// awaitWindow waits until the window has room, or the deadline passes. It fails only if ctx is done.
func (k *fanout) awaitWindow(ctx context.Context, deadline time.Time) (inTime bool, _ error) {
	late := time.After(time.Until(deadline))
	for k.windowFull() {
		select {
		case <-k.answered:
		case <-late:
			return false, nil
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
	return true, nil
}

// windowFull discards the answer times that are over a second old, and reports whether too many
// targets are unanswered. A command with at most relay.Crowd targets has no limit.
func (k *fanout) windowFull() bool {
	k.mu.Lock()
	defer k.mu.Unlock()

	for len(k.answers) > 0 && time.Since(k.answers[0]) > time.Second {
		k.answers = k.answers[1:]
	}
	window := min(max(len(k.answers), minWindow), maxWindow)
	return len(k.cmd.Targets) > relay.Crowd && k.unanswered >= window
}

// start counts a branch's targets as unanswered. It leaves out those that ended or were cancelled meanwhile.
func (k *fanout) start(branch []rpc.CarryItem) []rpc.CarryItem {
	k.mu.Lock()
	defer k.mu.Unlock()

	items := slices.DeleteFunc(slices.Clone(branch), func(item rpc.CarryItem) bool {
		row := k.d.cfg.Store().Invocation(k.cmd.ID, item.Index)
		return k.items[item.Index].reported || row == nil || row.State == fleet.CancelPending || row.State.Final()
	})

	for _, item := range items {
		k.items[item.Index].started = true
	}
	k.unanswered += len(items)

	// Removing items invalidates the layout of the branch, and may have removed its relay.
	if len(items) > 0 && len(items) < len(branch) {
		return relay.Flat(items)
	}
	return items
}

// markReported stops waiting for a target's first answer through its relay, and frees its place
// in the window. answered is false if the delivery failed or was superseded. Only the first call
// for a target has an effect, and returns true.
func (k *fanout) markReported(index uint32, answered bool) bool {
	k.mu.Lock()
	defer k.mu.Unlock()

	it := k.items[index]
	if it.reported {
		return false
	}

	if answered {
		k.answers = append(k.answers, time.Now())
	}
	it.reported = true
	if it.started {
		k.unanswered--
		select {
		case k.answered <- struct{}{}:
		default:
		}
	}
	return true
}
