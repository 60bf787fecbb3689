package dispatch

// The leader does not connect to every target of a large command. It sends the command to a few
// of them, the relays, which forward it down a tree and pass the targets' reports back up.
// Cancellations, releases (orders to start a staged command) and acknowledgements use the same tree.
//
// Relays are ordinary hosts and are not trusted, so targets sign their receipts and results. If a
// relay fails, the leader contacts its targets directly, and records the failure (blames it).
//
// A follower is the leader's delivery loop for one command, not a Raft follower. Where a function
// takes two contexts, lead lasts as long as the leadership, and ctx as long as that loop.

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"fleet/node/command/relay"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/state"
)

const (
	// relayedRetry is how long to wait after relaying a cancel or release before resending it directly.
	// A release can wait longer; see slowrelease.go.
	relayedRetry = 2 * time.Second

	// maxLate is how many releases a relay may fail to deliver before its remaining targets get
	// theirs directly. A host that was busy when its release arrived is indistinguishable from
	// such a failure.
	maxLate = 3

	// maxMissed limits the calls of TreeConfig.Missed for one command. If relays miss more hosts,
	// they are overloaded, and probes would add to that.
	maxMissed = 16

	// lastAcks is how long a tree stays up after its command ends, to deliver the final
	// acknowledgements. Without them every host would report again. Above relay.Crowd targets, it is
	// crowdedLastAcks.
	lastAcks        = 500 * time.Millisecond
	crowdedLastAcks = 5 * time.Second

	// invalidReport is the State with which a handler marks a report as rejected, for relay.Parent.
	invalidReport = 0
)

// TreeConfig configures delivery through relays.
type TreeConfig struct {
	Open func(ctx context.Context, node fleet.NodeID, order *rpc.CarryOrder) (relay.Stream, error)

	// Fit returns a predicate for the hosts that can currently be part of a tree: online, dialable
	// and protocol-compatible. Other hosts get direct delivery.
	Fit func() func(node fleet.NodeID) bool

	// Missed is called for a host that a relay could not reach, but the leader could. It may be nil.
	Missed func(node fleet.NodeID)

	// Direct is the largest number of targets that the leader delivers to without relays. Zero
	// means MaxDirect.
	Direct int

	// SignAck signs an acknowledgement that results were committed at or before index.
	SignAck func(index uint64, results []ticket.ResultID) []byte
}

func (cfg *TreeConfig) directLimit() int { return cmp.Or(cfg.Direct, MaxDirect) }

// A fanout sends one command to the relays, and tracks what they report about each target. It
// outlives the command by lastAcks.
type fanout struct {
	d        *Dispatcher
	cmd      *fleet.Command
	parent   *relay.Parent
	ticket   branchTicket  // used only by startBranches
	deliver  func(outcome) // passes an outcome to the follower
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

// stagedTargets returns the targets that were staged under a previous leader, if there are enough to
// justify sending their releases through a tree. Building the tree redelivers the command,
// which is harmless. After deliverViaRelays has tried that and set f.redelivered, the result is nil.
func (f *follower) stagedTargets(c *fleet.Command) (indexes []uint32) {
	cfg := f.d.cfg.Tree
	if cfg == nil || f.fanout != nil || f.redelivered {
		return nil
	}
	if !c.Staged() || c.Stopped() || c.Count(fleet.Staged) <= cfg.directLimit() {
		return nil
	}

	for row := range f.rows.staged() {
		indexes = append(indexes, row.Index)
	}
	return indexes
}

// deliverViaRelays builds a relay tree, if there are enough targets, and returns the targets that
// need direct delivery. ready lists the targets that need the command, and staged is the result of
// stagedTargets. A follower builds at most one tree, and contacts all other targets directly.
func (f *follower) deliverViaRelays(lead, ctx context.Context, store *state.Store, c *fleet.Command, ready, staged []uint32) (direct []uint32) {
	if len(staged) > 0 {
		// Try the staged targets only once, even if no tree results. stagedTargets checks this flag.
		f.redelivered = true
	}

	cfg := f.d.cfg.Tree
	if cfg == nil || f.fanout != nil || len(ready)+len(staged) <= cfg.directLimit() {
		return ready
	}

	items, direct := f.splitByRoute(c, ready, staged)
	plan := Plan(time.Unix(0, c.Created), items, cfg.directLimit())
	if plan == nil {
		return ready
	}

	fan := f.newFanout(lead, ctx, store, c, items)
	f.markBusy(fan, items)
	f.fanout = fan
	f.d.fanoutsMu.Lock()
	f.d.fanouts[c.ID] = fan
	f.d.fanoutsMu.Unlock()

	f.d.cfg.Logger.Debug("sending command through relays", "command", c.ID, "targets", len(items), "relays", len(plan))
	f.d.trees.Go(func() { fan.run(lead, plan) })
	return direct
}

// splitByRoute divides targets into the members of the tree, and those that need direct delivery. A
// staged target that cannot be in the tree is in neither list, because it already has the command.
func (f *follower) splitByRoute(c *fleet.Command, ready, staged []uint32) (items []rpc.CarryItem, direct []uint32) {
	// A host that may need a newer trust.json, or that has failed as a relay, stays out of the tree.
	fit := f.d.cfg.Tree.Fit()
	canJoinTree := func(index uint32) bool {
		node := c.Targets[index]
		return !f.host(index).staleTrust && !f.d.hasFailedAsRelay(node) && fit(node)
	}

	for _, index := range ready {
		if canJoinTree(index) {
			items = append(items, f.treeItem(c, index))
		} else {
			direct = append(direct, index)
		}
	}
	for _, index := range staged {
		if canJoinTree(index) {
			items = append(items, f.treeItem(c, index))
		}
	}
	return items, direct
}

// treeItem describes a target for its relay, with the proof that it is a target of the command.
func (f *follower) treeItem(c *fleet.Command, index uint32) rpc.CarryItem {
	return rpc.CarryItem{Node: c.Targets[index], Index: index, Path: f.merkleTree(c).Path(int(index))}
}

// markBusy records that fan is delivering to the hosts of items, so that the follower does not also
// deliver directly. If another order supersedes a delivery, the follower calls that host's stop.
func (f *follower) markBusy(fan *fanout, items []rpc.CarryItem) {
	for _, item := range items {
		h := f.host(item.Index)
		h.busy = true
		h.stop = func() { // runs on the follower's goroutine
			const answered = false
			fan.settleDelivery(item.Index, answered)
			h.busy = false
		}
	}
}

// newFanout returns a fanout for items. Nothing is sent until run is called.
func (f *follower) newFanout(lead, ctx context.Context, store *state.Store, c *fleet.Command, items []rpc.CarryItem) *fanout {
	fan := &fanout{
		d:        f.d,
		cmd:      c,
		ticket:   f.d.newBranchTicket(c, f.ticket),
		ended:    make(chan struct{}),
		answered: make(chan struct{}, 1),
		items:    make(map[uint32]*relayedTarget, len(items)),
		late:     map[fleet.NodeID]int{},
	}

	for _, item := range items {
		fan.items[item.Index] = &relayedTarget{}
	}
	fan.deliver = func(o outcome) {
		select {
		case f.outcomes <- o:
		case <-ctx.Done(): // the command has ended
		}
	}

	cfg := relay.ParentConfig{
		Open:      f.d.cfg.Tree.Open,
		OnReports: fan.reportHandler(lead),
		Lost: func(item rpc.CarryItem, why string) {
			fan.passFirstOutcome(item.Index, outcome{err: fleet.Errorf(fleet.Unavailable, "delivery through relays failed: %s", why)})
		},
		OnDetached: fan.detachAll,
		Failed:     func(failure relay.Failure) { fan.d.recordRelayFailure(failure, c.ID) },
		Pace:       &f.d.pace,
		Targets:    len(c.Targets),
	}
	fan.parent = relay.NewParent(cfg, &rpc.CarryOrder{
		Document:     store.Content(c.Document),
		DocumentName: c.DocumentName,
		Parameters:   c.Parameters,
		Operator:     c.Operator,
	})
	return fan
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

// endFanout shuts down a command's relay tree, if it has one.
func (f *follower) endFanout(id fleet.CommandID) {
	if f.fanout == nil {
		return
	}
	f.d.fanoutsMu.Lock()
	delete(f.d.fanouts, id)
	f.d.fanoutsMu.Unlock()
	close(f.fanout.ended)
}

// detach records that the tree no longer reaches the target.
func (target *relayedTarget) detach() {
	target.via = noRelay
	target.resultWithheld = false
}

// detachAll handles targets that lost their route through a child of the leader.
func (fan *fanout) detachAll(items []rpc.CarryItem) {
	fan.mu.Lock()
	defer fan.mu.Unlock()
	for _, item := range items {
		fan.items[item.Index].detach()
	}
}

// sendViaTree sends signed orders down the tree, each covering at most limit targets. It
// returns the targets to contact directly: those not in the tree, and those that did not act
// on a relayed order.
func (f *follower) sendViaTree(indexes []uint32, limit int, sign func(some []uint32) (*rpc.CarryDown, error)) (direct []uint32, err error) {
	if f.fanout == nil {
		return indexes, nil
	}

	now := f.d.cfg.Now()
	var relayed []uint32
	for _, index := range indexes {
		h := f.host(index)
		switch {
		case !h.relayed && f.fanout.reaches(index):
			relayed = append(relayed, index)
		case h.relayed && h.kind == orderRelease && !f.fanout.releaseOverdue(index):
			// The relayed release may still arrive, so send nothing yet.
			h.next = now.Add(releaseRecheck)
		default:
			// The tree has no route to the target, or the relayed order had no effect.
			f.fanout.forgetRelease(index)
			direct = append(direct, index)
		}
	}

	for some := range slices.Chunk(relayed, limit) {
		m, err := sign(some)
		if err != nil {
			return direct, err
		}
		for _, index := range some {
			h := f.host(index)
			h.relayed = true
			h.next = now.Add(relayedRetry)
			if h.kind == orderRelease {
				f.fanout.noteRelease(index)
			}
		}
		f.fanout.parent.Forward(m)
	}
	return direct, nil
}

// cancelViaRelays sends cancellations through the relay tree and returns the targets to contact directly.
func (f *follower) cancelViaRelays(c *fleet.Command, indexes []uint32) (direct []uint32, err error) {
	limit := ticket.MaxCancelled
	if c.Cancelled() {
		limit = len(c.Targets) // one cancellation covers every target
	}
	return f.sendViaTree(indexes, limit, func(some []uint32) (*rpc.CarryDown, error) {
		if c.Cancelled() {
			some = nil // a cancellation of the whole command lists no targets
		}
		signed, err := f.d.cfg.SignCancel(c, some)
		return &rpc.CarryDown{Cancel: signed}, err
	})
}

// reaches reports whether the tree has a route to a target: its receipt came through the tree,
// and no connection has closed since.
func (fan *fanout) reaches(index uint32) bool {
	fan.mu.Lock()
	defer fan.mu.Unlock()
	target := fan.items[index]
	return target != nil && target.via != noRelay
}
