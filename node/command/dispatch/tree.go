package dispatch

// The leader does not connect to every target of a large command. It sends the command to a few
// of them, the relays, which forward it down a tree and pass the targets' reports back up.
// Cancellations, releases (orders to start a staged command) and acknowledgements use the same tree.
//
// Relays are ordinary hosts and are not trusted, so targets sign their receipts and results. If a
// relay fails, the leader contacts its targets directly, and records the failure (blames it).
//
// Where a function takes two contexts, lead lasts as long as the leadership, and ctx as long as the
// command's delivery loop.

import (
	"cmp"
	"context"
	"time"

	"fleet/node/command/relay"
	"fleet/node/fleet"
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

// stagedTargets returns the targets that were staged under a previous leader, if there are enough to
// justify sending their releases through a tree. Building the tree redelivers the command,
// which is harmless. After deliverViaRelays has tried that and set l.redelivered, the result is nil.
func (l *deliveryLoop) stagedTargets(c *fleet.Command) (indexes []uint32) {
	cfg := l.d.cfg.Tree
	if cfg == nil || l.fanout != nil || l.redelivered {
		return nil
	}
	if !c.Staged() || c.Stopped() || c.Count(fleet.Staged) <= cfg.directLimit() {
		return nil
	}

	for row := range l.rows.staged() {
		indexes = append(indexes, row.Index)
	}
	return indexes
}

// deliverViaRelays builds a relay tree, if there are enough targets, and returns the targets that
// need direct delivery. ready lists the targets that need the command, and staged is the result of
// stagedTargets. A delivery loop builds at most one tree, and contacts all other targets directly.
func (l *deliveryLoop) deliverViaRelays(lead, ctx context.Context, store *state.Store, c *fleet.Command, ready, staged []uint32) (direct []uint32) {
	if len(staged) > 0 {
		// Try the staged targets only once, even if no tree results. stagedTargets checks this flag.
		l.redelivered = true
	}

	cfg := l.d.cfg.Tree
	if cfg == nil || l.fanout != nil || len(ready)+len(staged) <= cfg.directLimit() {
		return ready
	}

	items, direct := l.splitByRoute(c, ready, staged)
	plan := Plan(time.Unix(0, c.Created), items, cfg.directLimit())
	if plan == nil {
		return ready
	}

	fan := l.newFanout(lead, ctx, store, c, items)
	l.markBusy(fan, items)
	l.fanout = fan
	l.d.fanoutsMu.Lock()
	l.d.fanouts[c.ID] = fan
	l.d.fanoutsMu.Unlock()

	l.d.cfg.Logger.Debug("sending command through relays", "command", c.ID, "targets", len(items), "relays", len(plan))
	l.d.trees.Go(func() { fan.run(lead, plan) })
	return direct
}

// splitByRoute divides targets into the members of the tree, and those that need direct delivery. A
// staged target that cannot be in the tree is in neither list, because it already has the command.
func (l *deliveryLoop) splitByRoute(c *fleet.Command, ready, staged []uint32) (items []rpc.CarryItem, direct []uint32) {
	// A host that may need a newer trust.json, or that has failed as a relay, stays out of the tree.
	fit := l.d.cfg.Tree.Fit()
	canJoinTree := func(index uint32) bool {
		node := c.Targets[index]
		return !l.host(index).staleTrust && !l.d.hasFailedAsRelay(node) && fit(node)
	}

	for _, index := range ready {
		if canJoinTree(index) {
			items = append(items, l.treeItem(c, index))
		} else {
			direct = append(direct, index)
		}
	}
	for _, index := range staged {
		if canJoinTree(index) {
			items = append(items, l.treeItem(c, index))
		}
	}
	return items, direct
}

// treeItem describes a target for its relay, with the proof that it is a target of the command.
func (l *deliveryLoop) treeItem(c *fleet.Command, index uint32) rpc.CarryItem {
	return rpc.CarryItem{Node: c.Targets[index], Index: index, Path: l.merkleTree(c).Path(int(index))}
}

// markBusy records that fan is delivering to the hosts of items, so that the delivery loop does not also
// deliver directly. If another order supersedes a delivery, the delivery loop calls that host's stop.
func (l *deliveryLoop) markBusy(fan *fanout, items []rpc.CarryItem) {
	for _, item := range items {
		h := l.host(item.Index)
		h.busy = true
		h.stop = func() { // runs on the delivery loop's goroutine
			const answered = false
			fan.settleDelivery(item.Index, answered)
			h.busy = false
		}
	}
}

// newFanout returns a fanout for items. Nothing is sent until run is called.
func (l *deliveryLoop) newFanout(lead, ctx context.Context, store *state.Store, c *fleet.Command, items []rpc.CarryItem) *fanout {
	fan := &fanout{
		d:        l.d,
		cmd:      c,
		ticket:   l.d.newBranchTicket(c, l.ticket),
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
		case l.outcomes <- o:
		case <-ctx.Done(): // the command has ended
		}
	}

	cfg := relay.ParentConfig{
		Open:      l.d.cfg.Tree.Open,
		OnReports: fan.reportHandler(lead),
		Lost: func(item rpc.CarryItem, why string) {
			fan.passFirstOutcome(item.Index, outcome{err: fleet.Errorf(fleet.Unavailable, "delivery through relays failed: %s", why)})
		},
		OnDetached: fan.detachAll,
		Failed:     func(failure relay.Failure) { fan.d.recordRelayFailure(failure, c.ID) },
		Pace:       &l.d.pace,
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

// endFanout shuts down a command's relay tree, if it has one.
func (l *deliveryLoop) endFanout(id fleet.CommandID) {
	if l.fanout == nil {
		return
	}
	l.d.fanoutsMu.Lock()
	delete(l.d.fanouts, id)
	l.d.fanoutsMu.Unlock()
	close(l.fanout.ended)
}
