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
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/state"
)

const (
	// relayedRetry is how long to wait after relaying a cancel or release before resending it directly.
	relayedRetry = 2 * time.Second

	// maxLate is how many releases a relay may fail to deliver before its remaining targets get
	// theirs directly. A host that was busy when its release arrived is indistinguishable from
	// such a failure.
	maxLate = 3

	// maxMissed limits the calls of TreeConfig.Missed for one command. If relays miss more hosts,
	// they are overloaded, and probes would add to that.
	maxMissed = 16

	// lastAcks is how long a tree stays up after its command ends, to deliver the final
	// acknowledgements. Without them every host would report again.
	lastAcks = 500 * time.Millisecond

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

// fanout is the leader's end of one command's relay tree. It outlives the command by lastAcks.
type fanout struct {
	d        *Dispatcher
	cmd      *fleet.Command
	parent   *relay.Parent
	deliver  func(outcome) // passes an outcome to the follower
	ended    chan struct{} // closed when the command has ended
	answered chan struct{} // signaled when unanswered decreases

	mu    sync.Mutex // guards the fields below
	items map[uint32]*relayedTarget
	late  map[fleet.NodeID]int // releases that each relay failed to deliver
	acks  sync.WaitGroup

	unanswered int         // targets in started branches with no first answer yet
	answers    []time.Time // times of recent first answers
}

// relayedTarget is the state of one target in the tree.
type relayedTarget struct {
	via      fleet.NodeID // the relay that forwarded the target's receipt and routes to it, or ""
	began    bool         // the receipt shows that the command started
	result   bool         // a result arrived, by any route
	withheld bool         // the result arrived directly, and the relay has not forwarded it
	reported bool         // the follower needs no first answer from the tree any more
	started  bool         // the target's branch was handed to a relay
}

// stagedTargets returns the targets that were staged under a previous leader, if there are enough to
// justify sending their releases through a tree. Building the tree redelivers the command,
// which is harmless. This is tried only once.
func (f *follower) stagedTargets(c *fleet.Command, rows []fleet.Invocation) (indexes []uint32) {
	cfg := f.d.cfg.Tree
	if cfg == nil || f.fanout != nil || f.redelivered {
		return nil
	}
	if !c.Staged() || c.Stopped() || c.Count(fleet.Staged) <= cfg.directLimit() {
		return nil
	}

	for i := range rows {
		if rows[i].State == fleet.Staged {
			indexes = append(indexes, rows[i].Index)
		}
	}
	return indexes
}

// deliverViaRelays builds a relay tree for the ready and waiting targets, if there are enough, and
// returns the targets that need direct delivery. A follower builds at most one tree; targets
// that it misses are contacted directly.
func (f *follower) deliverViaRelays(lead, ctx context.Context, store *state.Store, c *fleet.Command, ready, waiting []uint32) (direct []uint32) {
	cfg := f.d.cfg.Tree
	f.redelivered = f.redelivered || len(waiting) > 0
	if cfg == nil || f.fanout != nil || len(ready)+len(waiting) <= cfg.directLimit() {
		return ready
	}

	// A host that may need a newer trust.json, or that has failed as a relay, stays out of the tree.
	fit := cfg.Fit()
	var items []rpc.CarryItem
	for i, index := range slices.Concat(ready, waiting) {
		h := f.host(index)
		node := c.Targets[index]
		needsCommand := i < len(ready) // a waiting target already has it
		if !h.stale && !f.d.hasFailedAsRelay(node) && fit(node) {
			items = append(items, rpc.CarryItem{Node: node, Index: index, Path: f.merkleTree(c).Path(int(index))})
		} else if needsCommand {
			direct = append(direct, index)
		}
	}

	plan := Plan(time.Unix(0, c.Created), items, cfg.directLimit())
	if plan == nil {
		return ready
	}

	tree := f.newFanout(lead, ctx, store, c, items)
	f.fanout = tree
	f.d.fanoutsMu.Lock()
	f.d.fanouts[c.ID] = tree
	f.d.fanoutsMu.Unlock()

	f.d.cfg.Logger.Debug("sending command through relays", "command", c.ID, "targets", len(items), "relays", len(plan))
	f.d.trees.Go(func() { tree.run(lead, plan) })
	return direct
}

// newFanout prepares a relay tree for items, and marks their hosts as busy until it reports on them.
func (f *follower) newFanout(lead, ctx context.Context, store *state.Store, c *fleet.Command, items []rpc.CarryItem) *fanout {
	k := &fanout{
		d:        f.d,
		cmd:      c,
		ended:    make(chan struct{}),
		answered: make(chan struct{}, 1),
		items:    make(map[uint32]*relayedTarget, len(items)),
		late:     map[fleet.NodeID]int{},
	}

	for _, item := range items {
		k.items[item.Index] = &relayedTarget{}
		h := f.host(item.Index)
		h.busy = true
		h.stop = func() { // runs on the follower's goroutine
			const answered = false // the order was superseded
			k.markReported(item.Index, answered)
			h.busy = false
		}
	}
	k.deliver = func(o outcome) {
		select {
		case f.outcomes <- o:
		case <-ctx.Done(): // the command has ended
		}
	}

	cfg := relay.ParentConfig{
		Open:      f.d.cfg.Tree.Open,
		OnReports: k.reportHandler(lead),
		Lost: func(item rpc.CarryItem, why string) {
			k.passFirstOutcome(item.Index, outcome{err: fleet.Errorf(fleet.Unavailable, "delivery through relays failed: %s", why)})
		},
		OnDetached: k.detachAll,
		Failed:     func(failure relay.Failure) { k.d.recordRelayFailure(failure, c.ID) },
		Pace:       &f.d.pace,
		Targets:    len(c.Targets),
	}
	k.parent = relay.NewParent(cfg, &rpc.CarryOrder{
		Ticket:       f.ticket,
		Document:     store.Content(c.Document),
		DocumentName: c.DocumentName,
		Parameters:   c.Parameters,
		Operator:     c.Operator,
	})
	return k
}

// run operates the tree until lastAcks after the command ends, or until leadership is lost.
func (k *fanout) run(lead context.Context, plan [][]rpc.CarryItem) {
	ctx, cancel := context.WithCancel(lead)
	defer cancel()

	var wg sync.WaitGroup
	wg.Go(func() { k.startBranches(ctx, &wg, plan) })
	select {
	case <-k.ended:
		sleep.For(lead, lastAcks)
	case <-lead.Done():
	}

	cancel()
	wg.Wait()
	k.acks.Wait()
	if lead.Err() == nil {
		k.blameWithholders()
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

// passFirstOutcome passes o to the follower if it is the first outcome for the target, and reports
// whether it was.
func (k *fanout) passFirstOutcome(index uint32, o outcome) bool {
	answered := o.err == nil
	if !k.markReported(index, answered) {
		return false
	}
	o.index = index
	o.relayed = true
	o.stopped = k.cmd.Stopped()
	k.deliver(o)
	return true
}

// reportHandler returns the handler for reports from the leader's children. A report is
// trusted only if its target signed it. An unsigned report only causes the target to be
// contacted directly.
func (k *fanout) reportHandler(lead context.Context) func(fleet.NodeID, []rpc.CarrySaid) {
	return func(child fleet.NodeID, reports []rpc.CarrySaid) {
		var batch []*pendingAck
		for i := range reports {
			if ack := k.handleReport(lead, child, &reports[i]); ack != nil {
				batch = append(batch, ack)
			}
		}
		if len(batch) > 0 {
			k.acks.Go(func() { k.acknowledge(lead, batch) })
		}
	}
}

// handleReport handles one report that child forwarded. It returns a pendingAck if it submitted a
// result. It rejects a report by setting its State to invalidReport.
func (k *fanout) handleReport(lead context.Context, child fleet.NodeID, report *rpc.CarrySaid) *pendingAck {
	node := k.cmd.Targets[report.Index]
	var o outcome

	switch {
	case len(report.Result) > 0:
		return k.handleResult(lead, child, report)

	case report.State == rpc.DeliverAccepted || report.State == rpc.DeliverStaged:
		if err := k.verifyReceipt(node, report); err != nil {
			k.d.cfg.Logger.Warn("rejected invalid delivery receipt", "command", k.cmd.ID, "node", node, "relay", child, "err", err)
			report.State = invalidReport
			return nil
		}
		o.resp = &rpc.DeliverResponse{State: report.State}

	case report.State == rpc.CarryUnreached:
		o.err = fleet.Errorf(fleet.Unavailable, "relay %s could not reach the host: %s", child, report.Reason)
		o.failedRelay = child

	default:
		// Any other state is unsigned, so the leader confirms it by contacting the host directly.
		o.resp = &rpc.DeliverResponse{State: report.State, Reason: report.Reason}
		o.failedRelay = child
	}

	k.recordReport(child, report, o)
	return nil
}

// handleResult implements handleReport for a report that carries a result.
func (k *fanout) handleResult(lead context.Context, child fleet.NodeID, report *rpc.CarrySaid) *pendingAck {
	if k.hasResult(report.Index) {
		k.updateTarget(report, child)
		return nil // the result already arrived by another route and is being acknowledged
	}

	node := k.cmd.Targets[report.Index]
	reply := make(chan commitResult, 1)
	if err := k.d.submit(lead, k.cmd, node, report.Result, report.Detail, reply); err != nil {
		k.d.cfg.Logger.Warn("failed to accept result from host", "command", k.cmd.ID, "node", node, "relay", child, "err", err)
		if fleet.KindOf(err) == fleet.Unavailable {
			k.passFirstOutcome(report.Index, outcome{err: err}) // a local failure, not the relay's; retry directly
		} else {
			report.State = invalidReport
		}
		return nil
	}

	k.recordReport(child, report, outcome{submitted: true})
	return &pendingAck{result: ticket.ResultIDOf(report.Result), reply: reply}
}

// recordReport updates a target from a report that was not rejected. The follower gets only the
// target's first outcome, so a later report that the command has started is recorded here.
func (k *fanout) recordReport(child fleet.NodeID, report *rpc.CarrySaid, o outcome) {
	k.updateTarget(report, child)
	wasFirst := k.passFirstOutcome(report.Index, o)
	if !wasFirst && report.State == rpc.DeliverAccepted {
		k.d.recordAccepted(k.cmd, report.Index, fleet.InProgress, "") // a staged target has started
	}
}

// hasResult reports whether a target's result has arrived.
func (k *fanout) hasResult(index uint32) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	it := k.items[index]
	return it != nil && it.result
}

// updateTarget updates a target's state from a report forwarded by child.
func (k *fanout) updateTarget(s *rpc.CarrySaid, child fleet.NodeID) {
	k.mu.Lock()
	defer k.mu.Unlock()
	it := k.items[s.Index]
	switch {
	case len(s.Result) > 0:
		it.result = true
		it.withheld = false
	case len(s.Receipt) > 0:
		it.via = child
		it.began = s.State == rpc.DeliverAccepted
	default:
		it.detach()
	}
}

// detach records that the tree no longer reaches the target.
func (it *relayedTarget) detach() {
	it.via = ""
	it.withheld = false
}

// detachAll handles targets that lost their route through a child of the leader.
func (k *fanout) detachAll(items []rpc.CarryItem) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, item := range items {
		k.items[item.Index].detach()
	}
}

// verifyReceipt verifies a host's signed receipt for the command.
func (k *fanout) verifyReceipt(node fleet.NodeID, s *rpc.CarrySaid) error {
	store := k.d.cfg.Store()
	row := store.Node(node)
	if row == nil {
		return fleet.Errorf(fleet.Denied, "node %s is not enrolled", node)
	}

	want := ticket.Receipt{
		Fleet:   store.Fleet().ID,
		Command: k.cmd.ID,
		Attempt: k.cmd.Attempt,
		Index:   s.Index,
		Staged:  s.State == rpc.DeliverStaged,
	}
	return ticket.VerifyReceipt(s.Receipt, want, row.Key)
}

// A pendingAck is a submitted result, to be acknowledged once reply reports that it is committed.
type pendingAck struct {
	result ticket.ResultID
	reply  <-chan commitResult
}

// acknowledge sends acknowledgements for a batch of results once they are committed. Hosts
// whose results failed to commit get none, and report again.
func (k *fanout) acknowledge(lead context.Context, batch []*pendingAck) {
	var results []ticket.ResultID
	var index uint64
	for _, p := range batch {
		select {
		case d := <-p.reply:
			if d.err == nil {
				results = append(results, p.result)
				index = max(index, d.index)
			}
		case <-lead.Done():
			return
		}
	}

	for some := range slices.Chunk(results, ticket.MaxAcked) {
		if signed := k.d.cfg.Tree.SignAck(index, some); signed != nil {
			k.parent.Forward(&rpc.CarryDown{Ack: signed})
		}
	}
}

// sendViaTree sends signed orders down the tree, each covering at most limit targets. It
// returns the targets to contact directly: those not in the tree, and those that did not act
// on a relayed order.
func (f *follower) sendViaTree(indexes []uint32, limit int, sign func(some []uint32) (*rpc.CarryDown, error)) (direct []uint32, err error) {
	if f.fanout == nil {
		return indexes, nil
	}

	var relayed []uint32
	for _, index := range indexes {
		if h := f.host(index); !h.relayed && f.fanout.reaches(index) {
			relayed = append(relayed, index)
		} else {
			direct = append(direct, index)
		}
	}

	now := f.d.cfg.Now()
	for some := range slices.Chunk(relayed, limit) {
		m, err := sign(some)
		if err != nil {
			return direct, err
		}
		f.fanout.parent.Forward(m)
		for _, index := range some {
			h := f.host(index)
			h.relayed = true
			h.next = now.Add(relayedRetry)
		}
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
			some = nil
		}
		signed, err := f.d.cfg.SignCancel(c, some)
		return &rpc.CarryDown{Cancel: signed}, err
	})
}

// reaches reports whether the tree has a route to a target: its receipt came through the tree,
// and no connection has closed since.
func (k *fanout) reaches(index uint32) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	it := k.items[index]
	return it != nil && it.via != ""
}

// reportedDirectly records that a host bypassed its relay to report a result. This is not
// always the relay's fault: hosts also do so if the details cannot be relayed or the
// acknowledgement is late.
func (k *fanout) reportedDirectly(index uint32, detail []byte) {
	k.mu.Lock()
	defer k.mu.Unlock()

	it := k.items[index]
	if it == nil || it.result {
		return
	}
	it.result = true

	// Large details, and details that refer to blobs, are never relayed.
	if len(detail) > runcmd.MaxRelayedDetail {
		return
	}
	if d, err := runcmd.ParseDetail(detail); err == nil && len(d.Blobs()) > 0 {
		return
	}
	it.withheld = it.via != "" // cleared if the relay forwards the result later or loses the route
}

// blameWithholders records a failure for each relay that withheld results.
func (k *fanout) blameWithholders() {
	withheld := map[fleet.NodeID]int{}
	k.mu.Lock()
	for _, it := range k.items {
		if it.withheld {
			withheld[it.via]++
		}
	}
	k.mu.Unlock()

	for via, n := range withheld {
		k.d.recordRelayFailure(relay.Failure{Child: via, Reason: "did not forward results", Reassigned: n}, k.cmd.ID)
	}
}

// noteLateRelease records that a target started only after its relayed release was resent directly. That
// counts against the relay, unless it had already reported the start. After maxLate such cases, the
// relay is blamed, and its targets get their orders directly.
func (k *fanout) noteLateRelease(index uint32) {
	k.mu.Lock()
	it := k.items[index]
	if it == nil || it.via == "" || it.began {
		k.mu.Unlock()
		return
	}

	via := it.via
	k.late[via]++
	n := k.late[via]
	if n == maxLate {
		for _, it := range k.items {
			if it.via == via {
				it.detach()
			}
		}
	}
	k.mu.Unlock()

	if n == maxLate {
		k.d.recordRelayFailure(relay.Failure{Child: via, Reason: "did not forward start orders", Reassigned: n}, k.cmd.ID)
	}
}
