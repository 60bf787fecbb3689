package dispatch

// This file holds the leader's state for a command that it sends through relays: targets that forward
// the command down a tree, and pass signed receipts and results back up. The command's delivery loop builds
// the tree (tree.go). A staged target has the command, but waits for a release, the order to start it.

import (
	"context"
	"sync"
	"time"

	"fleet/node/command/relay"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
)

// A fanout sends one command to the relays, and tracks what they report about each target. It
// outlives the command by lastAcks.
type fanout struct {
	d        *Dispatcher
	cmd      *fleet.Command
	parent   *relay.Parent
	ticket   branchTicket  // used only by startBranches
	deliver  func(outcome) // passes an outcome to the delivery loop
	ended    chan struct{} // closed when the command has ended
	answered chan struct{} // signaled when unanswered decreases

	mu    sync.Mutex // guards the fields below
	items map[uint32]*relayedTarget
	late  map[fleet.NodeID]int // releases that each relay failed to deliver
	acks  sync.WaitGroup

	unanswered int         // targets in started branches with no first answer yet
	answers    []time.Time // times of recent first answers

	startDelay time.Duration // average time from a relayed release to the report of the start
}

// relayedTarget is what a fanout knows about one target. Its fields answer four separate questions.
type relayedTarget struct {
	// Is the delivery still under way? The target counts in fanout.unanswered between these two steps.
	sentToRelay     bool // set by fanout.start
	deliverySettled bool // set by settleDelivery: the target answered, or delivery failed or was superseded

	// What did the target's latest receipt show? updateTarget sets both fields.
	via            fleet.NodeID // the relay that forwarded the receipt and routes to the target, or noRelay
	commandRunning bool         // the target has started the command, and not just staged it

	// How did the result arrive? See updateTarget and reportedDirectly.
	resultArrived  bool // by any route
	resultWithheld bool // only directly, although the relay should have forwarded it

	// When did its release go down the tree? Zero if it has not, or was resent directly.
	releasedAt time.Time
}

// noRelay is relayedTarget.via before the first receipt, and after the route is lost.
const noRelay fleet.NodeID = ""

// detach records that the tree no longer reaches the target.
func (target *relayedTarget) detach() {
	target.via = noRelay
	target.resultWithheld = false
}

// run operates the tree until lastAcks after the command ends, or until leadership is lost.
func (fan *fanout) run(lead context.Context, plan [][]rpc.CarryItem) {
	ctx, cancel := context.WithCancel(lead)
	defer cancel()

	linger := lastAcks
	if len(fan.cmd.Targets) > relay.Crowd {
		linger = crowdedLastAcks
	}

	var wg sync.WaitGroup
	wg.Go(func() { fan.startBranches(ctx, &wg, plan) })
	select {
	case <-fan.ended:
		sleep.For(lead, linger)
	case <-lead.Done():
	}

	cancel()
	wg.Wait()
	fan.acks.Wait()
	if lead.Err() == nil {
		fan.blameWithholders()
	}
}

// detachAll handles targets that lost their route through a child of the leader.
func (fan *fanout) detachAll(items []rpc.CarryItem) {
	fan.mu.Lock()
	defer fan.mu.Unlock()
	for _, item := range items {
		fan.items[item.Index].detach()
	}
}

// reaches reports whether the tree has a route to a target: its receipt came through the tree,
// and no connection has closed since.
func (fan *fanout) reaches(index uint32) bool {
	fan.mu.Lock()
	defer fan.mu.Unlock()
	target := fan.items[index]
	return target != nil && target.via != noRelay
}
