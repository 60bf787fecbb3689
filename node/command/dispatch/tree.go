package dispatch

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
	carriedRepeat = 2 * time.Second

	// maxLate is how many releases a relay may fail to deliver before its remaining targets get
	// theirs directly. A host that was busy when its release arrived is indistinguishable from
	// such a failure.
	maxLate = 3

	// lastAcks is how long a tree stays up after its command ends, to deliver the final
	// acknowledgements. Without them every host would report again.
	lastAcks = 500 * time.Millisecond
)

// TreeConfig configures delivery through relays.
type TreeConfig struct {
	Open func(ctx context.Context, node fleet.NodeID, order *rpc.CarryOrder) (relay.Stream, error)

	// Fit returns a predicate for the hosts that can currently be part of a tree: online, dialable
	// and protocol-compatible. Other hosts get direct delivery.
	Fit func() func(node fleet.NodeID) bool

	// Direct is the largest number of targets that the leader delivers to without relays. Zero
	// means MaxDirect.
	Direct int

	// SignAck signs an acknowledgement that results were committed at or before index.
	SignAck func(index uint64, results []ticket.ResultID) []byte
}

// fanout is the leader's end of one command's relay tree. It outlives the command by lastAcks.
type carriage struct {
	d        *Dispatcher
	cmd      *fleet.Command
	parent   *relay.Parent
	deliver  func(outcome)
	ended    chan struct{} // closed when the command has ended
	answered chan struct{} // signaled when unanswered decreases

	mu    sync.Mutex // guards the fields below
	items map[uint32]*carried
	late  map[fleet.NodeID]int // releases that each relay failed to deliver
	acks  sync.WaitGroup

	unanswered int         // targets in started branches with no first answer yet
	answers    []time.Time // times of recent first answers
}

// relayedTarget is the state of one target in the tree.
type carried struct {
	by      fleet.NodeID // the relay that forwarded the target's receipt and routes to it, or ""
	began   bool         // the receipt shows that the command started
	result  bool         // a result arrived, by any route
	owed    bool         // the result arrived directly, and the relay has not forwarded it
	told    bool         // the follower needs no first answer from the tree any more
	started bool         // the target's branch was handed to a relay
}

// waiting returns the targets that were staged under a previous leader, if there are enough to
// justify sending their releases through a tree. Building the tree redelivers the command,
// which is harmless. This is tried only once.
func (f *follower) waiting(c *fleet.Command, rows []fleet.Invocation) (indexes []uint32) {
	cfg := f.d.cfg.Tree
	if cfg == nil || f.carriage != nil || f.again || !c.Staged() || c.Stopped() || c.Count(fleet.Staged) <= cmp.Or(cfg.Direct, MaxDirect) {
		return nil
	}
	for i := range rows {
		if rows[i].State == fleet.Staged {
			indexes = append(indexes, rows[i].Index)
		}
	}
	return indexes
}

// carry builds a relay tree for the ready and waiting targets, if there are enough, and
// returns the targets that need direct delivery. A follower builds at most one tree; targets
// that it misses are contacted directly.
func (f *follower) carry(lead, ctx context.Context, store *state.Store, c *fleet.Command, ready, waiting []uint32) (direct []uint32) {
	cfg := f.d.cfg.Tree
	f.again = f.again || len(waiting) > 0
	if cfg == nil || f.carriage != nil || len(ready)+len(waiting) <= cmp.Or(cfg.Direct, MaxDirect) {
		return ready
	}
	fit := cfg.Fit()
	var items []rpc.CarryItem
	for i, index := range slices.Concat(ready, waiting) {
		h := f.host(index)
		if node := c.Targets[index]; !h.stale && !f.d.unfit(node) && fit(node) {
			items = append(items, rpc.CarryItem{Node: node, Index: index, Path: f.paths(c).Path(int(index))})
		} else if i < len(ready) {
			direct = append(direct, index)
		}
	}
	plan := Plan(time.Unix(0, c.Created), items, cmp.Or(cfg.Direct, MaxDirect))
	if plan == nil {
		return ready
	}
	k := &carriage{d: f.d, cmd: c, ended: make(chan struct{}), answered: make(chan struct{}, 1),
		items: make(map[uint32]*carried, len(items)), late: map[fleet.NodeID]int{}}
	for _, item := range items {
		k.items[item.Index] = &carried{}
		h := f.host(item.Index)
		h.busy, h.stop = true, func() { // runs on the follower's goroutine
			k.silence(item.Index, false)
			h.busy = false
		}
	}
	k.deliver = func(o outcome) {
		select {
		case f.outcomes <- o:
		case <-ctx.Done(): // the command has ended
		}
	}
	k.parent = relay.NewParent(relay.ParentConfig{
		Open: cfg.Open, Said: k.said(lead), Lost: func(item rpc.CarryItem, why string) {
			k.first(item.Index, outcome{err: fleet.Errorf(fleet.Unavailable, "delivery through relays failed: %s", why)})
		},
		Parted: k.parted, Failed: func(failure relay.Failure) { k.d.blame(failure, c.ID) }, Pace: &f.d.pace, Targets: len(c.Targets),
	}, &rpc.CarryOrder{
		Ticket: f.ticket, Document: store.Content(c.Document), DocumentName: c.DocumentName, Parameters: c.Parameters, Operator: c.Operator,
	})
	f.carriage = k
	f.d.carriagesMu.Lock()
	f.d.carriages[c.ID] = k
	f.d.carriagesMu.Unlock()
	f.d.cfg.Logger.Debug("sending command through relays", "command", c.ID, "targets", len(items), "relays", len(plan))
	f.d.trees.Go(func() { k.run(lead, plan) })
	return direct
}

// run operates the tree until lastAcks after the command ends, or until leadership is lost.
func (k *carriage) run(lead context.Context, plan [][]rpc.CarryItem) {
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
		k.settle()
	}
}

// endFanout shuts down a command's relay tree, if it has one.
func (f *follower) endCarriage(id fleet.CommandID) {
	if f.carriage == nil {
		return
	}
	f.d.carriagesMu.Lock()
	delete(f.d.carriages, id)
	f.d.carriagesMu.Unlock()
	close(f.carriage.ended)
}

// first passes o to the follower if it is the first outcome for the target, and reports
// whether it was.
func (k *carriage) first(index uint32, o outcome) bool {
	if !k.silence(index, o.err == nil) {
		return false
	}
	o.index, o.carried, o.stopped = index, true, k.cmd.Stopped()
	k.deliver(o)
	return true
}

// reportHandler returns the handler for reports from the leader's children. A report is
// trusted only if its target signed it. An unsigned report only causes the target to be
// contacted directly.
func (k *carriage) said(lead context.Context) func(fleet.NodeID, []rpc.CarrySaid) {
	return func(child fleet.NodeID, said []rpc.CarrySaid) {
		var batch []*pendingAck
		for i := range said {
			s := &said[i]
			node := k.cmd.Targets[s.Index]
			var o outcome
			switch {
			case len(s.Result) > 0:
				if k.has(s.Index) {
					k.note(s, child)
					continue // the result already arrived by another route and is being acknowledged
				}
				reply := make(chan decided, 1)
				if err := k.d.submit(lead, k.cmd, node, s.Result, s.Detail, reply); err != nil {
					k.d.cfg.Logger.Warn("failed to accept result from host", "command", k.cmd.ID, "node", node, "relay", child, "err", err)
					if fleet.KindOf(err) == fleet.Unavailable {
						k.first(s.Index, outcome{err: err}) // a local failure, not the relay's; retry directly
					} else {
						s.State = 0
					}
					continue
				}
				batch = append(batch, &pendingAck{ticket.ResultIDOf(s.Result), reply})
				o.taken = true
			case s.State == rpc.DeliverAccepted || s.State == rpc.DeliverStaged:
				if err := k.receipt(node, s); err != nil {
					k.d.cfg.Logger.Warn("rejected invalid delivery receipt", "command", k.cmd.ID, "node", node, "relay", child, "err", err)
					s.State = 0
					continue
				}
				o.resp = &rpc.DeliverResponse{State: s.State}
			case s.State == rpc.CarryUnreached:
				o.err = fleet.Errorf(fleet.Unavailable, "relay %s could not reach the host: %s", child, s.Reason)
				o.by = child
			default:
				o.resp = &rpc.DeliverResponse{State: s.State, Reason: s.Reason}
				o.by = child
			}
			k.note(s, child)
			if !k.first(s.Index, o) && s.State == rpc.DeliverAccepted {
				k.d.heard(k.cmd, s.Index, fleet.InProgress, "") // a staged target has started
			}
		}
		if len(batch) > 0 {
			k.acks.Go(func() { k.acknowledge(lead, batch) })
		}
	}
}

func (k *carriage) has(index uint32) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	it := k.items[index]
	return it != nil && it.result
}

// note updates a target's state from a report forwarded by child.
func (k *carriage) note(s *rpc.CarrySaid, child fleet.NodeID) {
	k.mu.Lock()
	defer k.mu.Unlock()
	it := k.items[s.Index]
	switch {
	case len(s.Result) > 0:
		it.result, it.owed = true, false
	case len(s.Receipt) > 0:
		it.by, it.began = child, s.State == rpc.DeliverAccepted
	default:
		it.part()
	}
}

// detach records that the tree no longer reaches the target.
func (it *carried) part() { it.by, it.owed = "", false }

// detachAll handles targets that lost their route through a child of the leader.
func (k *carriage) parted(items []rpc.CarryItem) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, item := range items {
		k.items[item.Index].part()
	}
}

// receipt verifies a host's signed receipt for the command.
func (k *carriage) receipt(node fleet.NodeID, s *rpc.CarrySaid) error {
	store := k.d.cfg.Store()
	row := store.Node(node)
	if row == nil {
		return fleet.Errorf(fleet.Denied, "node %s is not enrolled", node)
	}
	return ticket.VerifyReceipt(s.Receipt, ticket.Receipt{
		Fleet: store.Fleet().ID, Command: k.cmd.ID, Attempt: k.cmd.Attempt, Index: s.Index, Staged: s.State == rpc.DeliverStaged,
	}, row.Key)
}

type pendingAck struct {
	result ticket.ResultID
	reply  <-chan decided
}

// acknowledge sends acknowledgements for a batch of results once they are committed. Hosts
// whose results failed to commit get none, and report again.
func (k *carriage) acknowledge(lead context.Context, batch []*pendingAck) {
	var results []ticket.ResultID
	var index uint64
	for _, p := range batch {
		select {
		case d := <-p.reply:
			if d.err == nil {
				results, index = append(results, p.result), max(index, d.index)
			}
		case <-lead.Done():
			return
		}
	}
	for some := range slices.Chunk(results, ticket.MaxAcked) {
		if signed := k.d.cfg.Tree.SignAck(index, some); signed != nil {
			k.parent.Tell(&rpc.CarryDown{Ack: signed})
		}
	}
}

// sendViaTree sends signed orders down the tree, each covering at most limit targets. It
// returns the targets to contact directly: those not in the tree, and those that did not act
// on a relayed order.
func (f *follower) through(indexes []uint32, most int, sign func(some []uint32) (*rpc.CarryDown, error)) (direct []uint32, err error) {
	if f.carriage == nil {
		return indexes, nil
	}
	var carried []uint32
	for _, index := range indexes {
		if h := f.host(index); !h.told && f.carriage.leads(index) {
			carried = append(carried, index)
		} else {
			direct = append(direct, index)
		}
	}
	now := f.d.cfg.Now()
	for some := range slices.Chunk(carried, most) {
		m, err := sign(some)
		if err != nil {
			return direct, err
		}
		f.carriage.parent.Tell(m)
		for _, index := range some {
			h := f.host(index)
			h.told, h.next = true, now.Add(carriedRepeat)
		}
	}
	return direct, nil
}

// carryCancel sends cancellations through the relay tree and returns the targets to contact directly.
func (f *follower) carryCancel(c *fleet.Command, indexes []uint32) (direct []uint32, err error) {
	most := ticket.MaxCancelled
	if c.Cancelled() {
		most = len(c.Targets) // one cancellation covers every target
	}
	return f.through(indexes, most, func(some []uint32) (*rpc.CarryDown, error) {
		if c.Cancelled() {
			some = nil
		}
		signed, err := f.d.cfg.SignCancel(c, some)
		return &rpc.CarryDown{Cancel: signed}, err
	})
}

// reaches reports whether the tree has a route to a target: its receipt came through the tree,
// and no connection has closed since.
func (k *carriage) leads(index uint32) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	it := k.items[index]
	return it != nil && it.by != ""
}

// reportedDirectly records that a host bypassed its relay to report a result. This is not
// always the relay's fault: hosts also do so if the details cannot be relayed or the
// acknowledgement is late.
func (k *carriage) brought(index uint32, detail []byte) {
	k.mu.Lock()
	defer k.mu.Unlock()
	it := k.items[index]
	if it == nil || it.result {
		return
	}
	it.result = true
	if len(detail) > runcmd.MaxClimbing {
		return
	}
	if d, err := runcmd.ParseDetail(detail); err == nil && len(d.Blobs()) > 0 {
		return
	}
	it.owed = it.by != "" // cleared if the relay forwards the result later or loses the route
}

// blameWithholders records a failure for each relay that withheld results.
func (k *carriage) settle() {
	owed := map[fleet.NodeID]int{}
	k.mu.Lock()
	for _, it := range k.items {
		if it.owed {
			owed[it.by]++
		}
	}
	k.mu.Unlock()
	for by, n := range owed {
		k.d.blame(relay.Failure{Child: by, Why: "did not forward results", Taken: n}, k.cmd.ID)
	}
}

// released records that a target started after a direct release that followed a relayed one.
// The relay is not blamed if it had already reported the start.
func (k *carriage) released(index uint32) {
	k.mu.Lock()
	it := k.items[index]
	if it == nil || it.by == "" || it.began {
		k.mu.Unlock()
		return
	}
	by := it.by
	k.late[by]++
	n := k.late[by]
	if n == maxLate {
		for _, it := range k.items {
			if it.by == by {
				it.part()
			}
		}
	}
	k.mu.Unlock()
	if n == maxLate {
		k.d.blame(relay.Failure{Child: by, Why: "did not forward start orders", Taken: n}, k.cmd.ID)
	}
}
