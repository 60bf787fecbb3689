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

const (
	// directReserve is the end of the delivery time, in which the leader no longer waits for the
	// window. It is at most half of that time.
	directReserve = 20 * time.Second

	// stallTime is how long a full window may go without answers before another branch starts anyway.
	// Busy hosts keep answering, so such a window is probably full of dead ones.
	stallTime = 2 * time.Second
)

var errBehind = fleet.Errorf(fleet.Unavailable, "the relays are behind schedule")

// startBranches starts a branch whenever the window has room. Direct delivery costs the leader
// several times as much, so it is used only for the branches that are left when time runs short. It
// is faster then, because a relay may have to open connections to hosts that are already overloaded.
func (fan *fanout) startBranches(ctx context.Context, wg *sync.WaitGroup, plan [][]rpc.CarryItem) {
	for _, branch := range plan {
		fan.renewTicket(ctx)
		inTime, err := fan.awaitWindow(ctx, fan.ticket.cutoff)
		if err != nil {
			return
		}
		if !inTime {
			// Reporting a failure makes the leader deliver to these targets directly.
			for _, item := range branch {
				fan.passFirstOutcome(item.Index, outcome{err: errBehind})
			}
			continue
		}

		fan.handBackOffline(branch)
		if items := fan.start(branch); len(items) > 0 {
			signed := fan.ticket.signed
			wg.Go(func() { fan.parent.Carry(ctx, signed, [][]rpc.CarryItem{items}) })
		}
	}
}

// awaitWindow waits until the window has room or has stalled, or the deadline passes. It fails only
// if ctx is done.
func (fan *fanout) awaitWindow(ctx context.Context, deadline time.Time) (inTime bool, _ error) {
	late := time.After(time.Until(deadline))
	for fan.windowFull() {
		select {
		case <-fan.answered:
		case <-time.After(stallTime):
			return true, nil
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
func (fan *fanout) windowFull() bool {
	fan.mu.Lock()
	defer fan.mu.Unlock()

	for len(fan.answers) > 0 && time.Since(fan.answers[0]) > time.Second {
		fan.answers = fan.answers[1:]
	}
	window := min(max(len(fan.answers), minWindow), maxWindow)
	return len(fan.cmd.Targets) > relay.Crowd && fan.unanswered >= window
}

// start counts a branch's targets as unanswered. It leaves out those that ended or were cancelled meanwhile.
func (fan *fanout) start(branch []rpc.CarryItem) []rpc.CarryItem {
	fan.mu.Lock()
	defer fan.mu.Unlock()

	items := slices.DeleteFunc(slices.Clone(branch), func(item rpc.CarryItem) bool {
		row := fan.d.cfg.Store().Invocation(fan.cmd.ID, item.Index)
		return fan.items[item.Index].deliverySettled || row == nil || row.State == fleet.CancelPending || row.State.Final()
	})

	for _, item := range items {
		fan.items[item.Index].sentToRelay = true
	}
	fan.unanswered += len(items)

	// Removing items invalidates the layout of the branch, and may have removed its relay.
	if len(items) > 0 && len(items) < len(branch) {
		return relay.Flat(items)
	}
	return items
}

// settleDelivery stops waiting for a target's first answer through its relay, and frees its place
// in the window. answered is false if the delivery failed or was superseded. Only the first call
// for a target has an effect, and returns true.
func (fan *fanout) settleDelivery(index uint32, answered bool) bool {
	fan.mu.Lock()
	defer fan.mu.Unlock()

	target := fan.items[index]
	if target.deliverySettled {
		return false
	}

	if answered {
		fan.answers = append(fan.answers, time.Now())
	}
	target.deliverySettled = true
	if target.sentToRelay {
		fan.unanswered--
		select {
		case fan.answered <- struct{}{}:
		default:
		}
	}
	return true
}
