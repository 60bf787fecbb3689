// Package dispatch brings committed commands to their hosts and the hosts'
// answers into the log. It works on the leader only, from committed state
// only, so that a new leader goes on where the old one stopped: it delivers
// again to every host that no row says has accepted, and the hosts' journals
// drop what they already have.
//
// A cancelled target gets a voter's signed Cancel instead, again and again, until
// its row is final: also one that nobody is known to have delivered to, because
// an earlier leader may have, or a delivery may still be on its way. A voter that
// does not lead does this too where the leader seems not to, and nothing else
// (BringCancels).
//
// A staged command is delivered to all its hosts, which wait. Who begins next is
// decided in the log, by what is in the log (nextTurns), before the host hears of
// it; then it is told so by a voter's signed Release, again and again, until its
// row says that it began or ended. Cancels and releases take the way of the
// command, through relays, and go directly to who did not act on them.
//
// What it does not do: it never decides that a host may run something (that is
// the ticket, package cosign) and never invents an answer. A row becomes final
// on the host's signed word, or by the log entry Expire once the host may no
// longer start.
package dispatch

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"fleet/node/command/relay"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	// Skew is how long after a deadline a row is given up by the quorum: the
	// fleet time of a host may lie that far behind.
	Skew = entry.Skew

	deliverTimeout = 10 * time.Second
	firstRetry     = 250 * time.Millisecond
	lastRetry      = 10 * time.Second
	lastCollect    = 2 * time.Second // as lastRetry, for a ticket: no host hears of the command until there is one
	// releaseGrace lets a release take effect before a stopped command's host is asked whether it
	// has started. Otherwise it could say no, start, and be cancelled in the middle of its script.
	releaseGrace = 2 * time.Second
	// redeliver is when a host that took the command is asked again if still no
	// row says so: what it answered was lost on its way into the log.
	redeliver     = 5 * time.Second
	maxDeliveries = 256 // under way at once, over all commands
	maxOfCommand  = 192 // and of one command: hosts that do not answer must not hold up the others

	// takeover is how long a new leader gives up nothing. While there was no
	// leader the hosts could not report; they try again at least every minute.
	takeover = Skew + 30*time.Second
)

// Config is what a dispatcher works with. All functions are safe for
// concurrent use.
type Config struct {
	Store   func() *state.Store
	Propose func(ctx context.Context, body entry.Body) (raftfsm.Answer, error)

	// Collect gives the signed ticket of the newest mint, or cosign.ErrStaleMint.
	Collect   func(ctx context.Context, c *fleet.Command) (*ticket.Signed, error)
	StaleMint error // cosign.ErrStaleMint; a field because siblings do not import each other

	Deliver func(ctx context.Context, node fleet.NodeID, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error)

	// SignCancel signs that a command is cancelled at indexes, or everywhere.
	SignCancel func(c *fleet.Command, indexes []uint32) ([]byte, error)
	Cancel     func(ctx context.Context, node fleet.NodeID, req *rpc.CancelRequest) (*rpc.DeliverResponse, error)
	// SignRelease signs that targets at indexes were released at a stamp.
	SignRelease func(c *fleet.Command, released int64, indexes []uint32) ([]byte, error)
	Release     func(ctx context.Context, node fleet.NodeID, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error)
	// Hold reports that nothing is to be delivered to a node now; nil holds
	// nobody. The rows stay open.
	Hold func(node fleet.NodeID) bool
	// Apart gives, for one decision about a command, who of its targets must not begin
	// while others are at it; nil holds nobody. Whom it does not hold begins.
	Apart func(c *fleet.Command) func(node fleet.NodeID) bool

	// Tree is how commands for many hosts travel through relays; nil delivers
	// to each host directly.
	Tree *TreeConfig

	// Keep stores the details of results on this host.
	Keep func(details [][]byte) error
	// Copy brings details that Keep stored to a second voter, before their hosts
	// hear that their results are decided. What it cannot do now it does later.
	Copy func(ctx context.Context, details [][]byte)

	Now    func() time.Time
	Logger *slog.Logger
}

// Dispatcher follows the open commands while this host leads.
type Dispatcher struct {
	cfg   Config
	slots chan struct{} // one token for each delivery under way
	coll  *collector
	since time.Time // when this host began to lead

	pace  relay.Pace     // of the leader's children in trees
	trees sync.WaitGroup // trees at work

	blameMu sync.Mutex // guards blamed
	blamed  map[fleet.NodeID]*Blame

	carriagesMu sync.Mutex // guards carriages
	carriages   map[fleet.CommandID]*carriage
}

// New makes a dispatcher; Lead makes it work.
func New(cfg Config) *Dispatcher {
	return &Dispatcher{cfg: cfg, slots: make(chan struct{}, maxDeliveries), coll: newCollector(cfg),
		blamed: map[fleet.NodeID]*Blame{}, carriages: map[fleet.CommandID]*carriage{}}
}

// Lead dispatches until ctx is done, that is until leadership is lost.
func (d *Dispatcher) Lead(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer d.trees.Wait()
	defer wg.Wait()
	defer cancel()
	wg.Go(func() { d.coll.run(ctx) })
	d.since = d.cfg.Now()

	following := map[fleet.CommandID]bool{}
	ended := make(chan fleet.CommandID)
	for {
		store := d.cfg.Store()
		changed, abandoned := store.WatchCommands(), store.Abandoned()
		var resumed <-chan time.Time
		for _, c := range store.OpenCommands() {
			if store.HoldsCommand(c) {
				resumed = time.After(time.Second)
				continue
			}
			if following[c.ID] {
				continue
			}
			following[c.ID] = true
			wg.Go(func() {
				if err := d.follow(ctx, c.ID); err != nil && ctx.Err() == nil {
					d.cfg.Logger.Error("command not followed to its end", "command", c.ID, "err", err)
				}
				select {
				case ended <- c.ID:
				case <-ctx.Done():
				}
			})
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-abandoned:
		case <-resumed:
		case id := <-ended:
			delete(following, id)
		}
	}
}

// Report takes a host's signed result and answers the log index under which
// it, or an earlier one for the same target, is final. The caller has verified
// that the channel is node's.
func (d *Dispatcher) Report(ctx context.Context, node fleet.NodeID, result, detail []byte) (uint64, error) {
	r, err := ticket.ParseResult(result)
	if err != nil {
		return 0, fleet.Errorf(fleet.Invalid, "the result cannot be read: %w", err)
	}
	c := d.cfg.Store().Command(r.Command)
	if c == nil {
		return 0, fleet.Errorf(fleet.NotFound, "no command %s", r.Command)
	}
	reply := make(chan decided, 1)
	if err := d.submit(ctx, c, node, result, detail, reply); err != nil {
		return 0, err
	}
	d.carriagesMu.Lock()
	k := d.carriages[c.ID]
	d.carriagesMu.Unlock()
	if k != nil {
		k.brought(r.Index, detail)
	}
	select {
	case a := <-reply:
		return a.index, a.err
	case <-ctx.Done():
		return 0, fleet.Errorf(fleet.Unknown, "the result was not decided in time: %w", context.Cause(ctx))
	}
}

// submit checks a result against the command's row and hands it to the
// collector; reply, if not nil, hears of the decision.
func (d *Dispatcher) submit(ctx context.Context, c *fleet.Command, node fleet.NodeID, result, detail []byte, reply chan<- decided) error {
	store := d.cfg.Store()
	row, err := Accept(store, c, node, result, detail)
	if err != nil {
		return err
	}
	// What is final already is acknowledged again. Its host did not hear that it was
	// decided: the leader of then may have died with the only copy of the details.
	var decidedAt uint64
	wanted := len(detail) > 0
	if c.History != nil {
		decidedAt = c.Index // of the seal: what the row says is not at hand
	} else if old := store.Invocation(c.ID, row.Index); old != nil && old.State.Final() {
		decidedAt = old.Decided
		wanted = wanted && old.Detail == row.Detail
	}
	if decidedAt != 0 {
		if wanted {
			if err := d.coll.keep([][]byte{detail}); err != nil {
				return err
			}
			d.cfg.Copy(ctx, [][]byte{detail})
		}
		if reply != nil {
			reply <- decided{index: decidedAt}
		}
		return nil
	}
	it := item{
		command: c.ID, attempt: c.Attempt, row: row, reply: reply, detail: detail,
		urgent: c.Staged() && row.State.IsError(), // others must not begin meanwhile
	}
	if now := store.Command(c.ID); now != nil && !c.Staged() && now.Unfinished() > MaxDirect {
		it.expected = now.Unfinished()
		it.due = d.cfg.Now().Add(min(time.Duration(it.expected)*gatherEach, gatherMost))
	}
	return d.coll.add(ctx, it)
}

// Accept checks that result is node's own, signed word about its own target of
// c, and makes a row of it.
func Accept(store *state.Store, c *fleet.Command, node fleet.NodeID, result, detail []byte) (fleet.Invocation, error) {
	var none fleet.Invocation
	r, err := ticket.ParseResult(result)
	if err != nil {
		return none, fleet.Errorf(fleet.Invalid, "the result cannot be read: %w", err)
	}
	n := store.Node(node)
	if n == nil {
		return none, fleet.Errorf(fleet.Denied, "node %s is not enrolled", node)
	}
	if err := vouched(r, n.Key); err != nil {
		return none, err
	}
	info := store.Fleet()
	switch {
	case r.Fleet != info.ID:
		return none, fleet.Errorf(fleet.Denied, "the result is for another fleet")
	case r.Node != node:
		return none, fleet.Errorf(fleet.Denied, "node %s reports for node %s", node, r.Node)
	case r.Command != c.ID || r.Attempt != c.Attempt:
		return none, fleet.Errorf(fleet.Denied, "the result is for command %s attempt %d, not %s attempt %d", r.Command, r.Attempt, c.ID, c.Attempt)
	case int64(r.Index) >= int64(len(c.Targets)) || c.Targets[r.Index] != node:
		return none, fleet.Errorf(fleet.Denied, "node %s is not target %d of command %s", node, r.Index, c.ID)
	case !r.State.Final() || !r.State.Valid() || r.State == fleet.Terminated:
		return none, fleet.Errorf(fleet.Invalid, "a host cannot report state %s", r.State)
	case len(detail) > 0 && fleet.Sum(detail) != r.Detail:
		return none, fleet.Errorf(fleet.Denied, "the details are not those that the result names")
	}
	row := fleet.Invocation{
		Index: r.Index, State: r.State, Code: r.Code, Started: r.Started, Ended: r.Ended,
		Detail: r.Detail, DetailSize: r.DetailSize, Reason: r.Reason, Signature: r.Signature,
	}
	// Rows of many hosts share an entry: one that Apply would refuse must not
	// take the others with it.
	alone := &entry.Results{Stamp: c.Created, Command: c.ID, Attempt: c.Attempt, Rows: []fleet.Invocation{row}}
	if err := alone.Check(); err != nil {
		return none, err
	}
	return row, nil
}
