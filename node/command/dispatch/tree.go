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
	// carriedRepeat is how long what was sent down the tree, a cancel or a
	// release, has before it is sent to a host directly.
	carriedRepeat = 2 * time.Second

	// maxLate is how many releases a relay may fail to bring before the others of
	// its targets are sent theirs directly. A host that was busy when its release
	// came looks the same.
	maxLate = 3

	// lastAcks is how long a tree lives on when its command has ended: the last
	// acknowledgements are still on their way, and without them every host would
	// report once more.
	lastAcks = 500 * time.Millisecond
)

// TreeConfig is what delivery through relays needs.
type TreeConfig struct {
	Open func(ctx context.Context, node fleet.NodeID, order *rpc.CarryOrder) (relay.Stream, error)

	// Fit gives what reports whether a host may stand in a tree, as of now: it is
	// there, can be dialled, and speaks as this host does. Others are delivered to
	// directly.
	Fit func() func(node fleet.NodeID) bool

	// Direct is up to how many targets the leader delivers itself; MaxDirect
	// when zero.
	Direct int

	// SignAck signs that results are in the log at an index or before.
	SignAck func(index uint64, results []ticket.ResultID) []byte
}

// carriage is the leader's end of one command's tree. It lives as long as the
// command, and a moment longer.
type carriage struct {
	d        *Dispatcher
	cmd      *fleet.Command
	parent   *relay.Parent
	deliver  func(outcome)
	ended    chan struct{} // closed when the command has ended
	answered chan struct{} // has a value after unanswered fell

	mu    sync.Mutex // guards what follows
	items map[uint32]*carried
	late  map[fleet.NodeID]int // releases that a child did not bring
	acks  sync.WaitGroup

	unanswered int         // targets that are started and not told
	answers    []time.Time // of recent first answers
}

// carried is one target in the tree.
type carried struct {
	by      fleet.NodeID // the child of the leader that brought its receipt and leads to it; "" for none
	began   bool         // its receipt said so
	result  bool         // it has one, which came this way or another
	owed    bool         // another, and by did not bring it
	told    bool         // the follower has heard the first word
	started bool         // its branch was given to a relay
}

// waiting is the targets that hold a staged command since before this host led,
// if they are so many that their releases should go through a tree: it is given to
// them once more, which changes nothing for them. That is tried once.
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

// carry gives targets to a tree, if there are enough of them, together with those
// that wait for their turn, and answers those that are to be delivered to
// directly. A follower does so once: who was not reached then is asked directly.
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
		h.busy, h.stop = true, func() { // called by the follower itself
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
			k.first(item.Index, outcome{err: fleet.Errorf(fleet.Unavailable, "through the tree: %s", why)})
		},
		Parted: k.parted, Failed: func(failure relay.Failure) { k.d.blame(failure, c.ID) }, Pace: &f.d.pace, Targets: len(c.Targets),
	}, &rpc.CarryOrder{
		Ticket: f.ticket, Document: store.Content(c.Document), DocumentName: c.DocumentName, Parameters: c.Parameters, Operator: c.Operator,
	})
	f.carriage = k
	f.d.carriagesMu.Lock()
	f.d.carriages[c.ID] = k
	f.d.carriagesMu.Unlock()
	f.d.cfg.Logger.Debug("command goes through relays", "command", c.ID, "targets", len(items), "relays", len(plan))
	f.d.trees.Go(func() { k.run(lead, plan) })
	return direct
}

// run carries until the command has ended and its last acknowledgements had
// their time, or leadership is lost.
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

// endCarriage lets the tree of a command end, if it has one.
func (f *follower) endCarriage(id fleet.CommandID) {
	if f.carriage == nil {
		return
	}
	f.d.carriagesMu.Lock()
	delete(f.d.carriages, id)
	f.d.carriagesMu.Unlock()
	close(f.carriage.ended)
}

// first tells the follower the first word about a target, whoever says it, and
// answers whether it was that.
func (k *carriage) first(index uint32, o outcome) bool {
	if !k.silence(index, o.err == nil) {
		return false
	}
	o.index, o.carried, o.stopped = index, true, k.cmd.Stopped()
	k.deliver(o)
	return true
}

// said takes what a child of the leader brings: each word is believed if the
// host that it is about signed it. What nobody signed is only a reason to ask
// the host.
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
					continue // another way was faster, and its acknowledgement is under way
				}
				reply := make(chan decided, 1)
				if err := k.d.submit(lead, k.cmd, node, s.Result, s.Detail, reply); err != nil {
					k.d.cfg.Logger.Warn("host's answer not taken", "command", k.cmd.ID, "node", node, "relay", child, "err", err)
					if fleet.KindOf(err) == fleet.Unavailable {
						k.first(s.Index, outcome{err: err}) // ours to blame: the host will be asked
					} else {
						s.State = 0
					}
					continue
				}
				batch = append(batch, &pendingAck{ticket.ResultIDOf(s.Result), reply})
				o.taken = true
			case s.State == rpc.DeliverAccepted || s.State == rpc.DeliverStaged:
				if err := k.receipt(node, s); err != nil {
					k.d.cfg.Logger.Warn("receipt not taken", "command", k.cmd.ID, "node", node, "relay", child, "err", err)
					s.State = 0
					continue
				}
				o.resp = &rpc.DeliverResponse{State: s.State}
			case s.State == rpc.CarryUnreached:
				o.err = fleet.Errorf(fleet.Unavailable, "%s did not reach it: %s", child, s.Reason)
				o.by = child
			default:
				o.resp = &rpc.DeliverResponse{State: s.State, Reason: s.Reason}
				o.by = child
			}
			k.note(s, child)
			if !k.first(s.Index, o) && s.State == rpc.DeliverAccepted {
				k.d.heard(k.cmd, s.Index, fleet.InProgress, "") // its turn came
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

// note remembers who owes what of a target.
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

// part notes that the tree brings nothing more of a target.
func (it *carried) part() { it.by, it.owed = "", false }

// parted hears that a child of the leader brings no more of targets.
func (k *carriage) parted(items []rpc.CarryItem) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, item := range items {
		k.items[item.Index].part()
	}
}

// receipt checks a host's word that it holds the command.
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

// acknowledge tells the hosts of one report that their results are in the log.
// Those whose results were not decided hear nothing, and report again.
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

// through sends orders for targets down the tree, as many in one as most, and
// answers who is to be told directly: who is in no tree, and who was told so and
// did nothing.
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

// carryCancel is through for cancels.
func (f *follower) carryCancel(c *fleet.Command, indexes []uint32) (direct []uint32, err error) {
	most := ticket.MaxCancelled
	if c.Cancelled() {
		most = len(c.Targets) // it is one and the same for every host
	}
	return f.through(indexes, most, func(some []uint32) (*rpc.CarryDown, error) {
		if c.Cancelled() {
			some = nil
		}
		signed, err := f.d.cfg.SignCancel(c, some)
		return &rpc.CarryDown{Cancel: signed}, err
	})
}

// leads reports whether the tree leads to a target: its receipt came that way, and
// no connection has ended since.
func (k *carriage) leads(index uint32) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	it := k.items[index]
	return it != nil && it.by != ""
}

// brought hears that a host brought a result itself that its relay should have.
// A host does so for details that do not climb, too, and when its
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
	it.owed = it.by != "" // unless it still comes, or it turns out that the way was gone
}

// settle names the relays that kept results to themselves.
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
		k.d.blame(relay.Failure{Child: by, Why: "did not bring results", Taken: n}, k.cmd.ID)
	}
}

// released hears that a target began when it was told directly that its turn had
// come, after the tree had been to tell it. That it has may have been lost here.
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
		k.d.blame(relay.Failure{Child: by, Why: "did not bring releases", Taken: n}, k.cmd.ID)
	}
}
