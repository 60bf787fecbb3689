package dispatch

// A large command starts its relays gradually, so that answers arrive no faster than the
// leader can process them. Otherwise they would queue up, time out and be resent.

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
		turn := began.Add(period / time.Duration(len(plan)) * time.Duration(i))
		late := time.After(time.Until(turn))
		for len(branch) > 0 && k.windowFull() {
			select {
			case <-k.answered:
			case <-late:
				for _, item := range branch {
					k.first(item.Index, outcome{err: errBehind})
				}
				branch = nil // the follower now delivers to these targets, so none is left to start
			case <-ctx.Done():
				return
			}
		}

		if items := k.start(branch); len(items) > 0 {
			wg.Go(func() { k.parent.Carry(ctx, [][]rpc.CarryItem{items}) })
		}
	}
}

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

// markReported records that the follower no longer needs a first answer for a target from the
// tree. It returns false if that was already recorded.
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
