// Package dispatch delivers committed commands to their hosts and commits the hosts' results.
// It runs only on the leader and uses only committed state, so a new leader resumes where the
// old one stopped: it redelivers to every host whose acceptance is not committed, and the
// hosts' journals discard duplicates.
//
// A canceled target is instead sent a voter-signed Cancel, with retries until its row is
// final. This includes targets with no known delivery, because an earlier leader may have
// delivered the command or a delivery may be in flight. Other voters also send cancellations,
// and nothing else, if the leader appears not to (DeliverCancels).
//
// A staged command is delivered to all of its hosts, which then wait. The next hosts to start
// are chosen from committed state (nextTargetsToRelease), and the choice is committed before they are
// notified. Each is then sent a voter-signed Release, with retries until its row shows that it
// started or finished. Cancels and releases follow the command's route through relays, and are
// sent directly to hosts that did not act on them.
//
// The package never authorizes a host to run anything (the ticket does; see package cosign)
// and never fabricates a result. A row becomes final through the host's signed result, or
// through an Expire entry once the host can no longer start.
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
	// Skew is how long after a deadline the voters expire a row, since a host's fleet time may lag
	// by that much.
	Skew = entry.Skew

	deliverTimeout  = 10 * time.Second
	firstRetry      = 250 * time.Millisecond
	maxRetry        = 10 * time.Second
	maxCollectRetry = 2 * time.Second // maximum backoff for collecting ticket signatures; short because delivery waits for the ticket
	// releaseGrace lets a release take effect before a stopped command's host is asked whether it
	// has started. Otherwise it could say no, start, and be cancelled in the middle of its script.
	releaseGrace = 2 * time.Second
	// redeliver is the delay before asking a host again if it accepted the command but the
	// acceptance was not committed.
	redeliver     = 5 * time.Second
	maxDeliveries = 256 // concurrent deliveries across all commands
	maxPerCommand = 192 // concurrent deliveries per command, so that unreachable hosts cannot block other commands

	// takeover is how long a new leader waits before expiring rows. Hosts could not report while
	// there was no leader, and they retry at least once a minute.
	takeover = Skew + 30*time.Second
)

// Config holds a Dispatcher's dependencies. All functions are safe for concurrent use.
type Config struct {
	Store   func() *state.Store
	Propose func(ctx context.Context, body entry.Body) (raftfsm.Answer, error)

	// Collect returns the signed ticket for the newest mint, or cosign.ErrStaleMint.
	Collect   func(ctx context.Context, c *fleet.Command) (*ticket.Signed, error)
	StaleMint error // cosign.ErrStaleMint; a field because siblings do not import each other

	Deliver func(ctx context.Context, node fleet.NodeID, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error)

	// Query asks a host for the state of a command.
	Query func(ctx context.Context, node fleet.NodeID, req *rpc.QueryCommandRequest) (*rpc.DeliverResponse, error)

	// SignCancel signs a cancellation for the targets at indexes, or for all targets.
	SignCancel func(c *fleet.Command, indexes []uint32) ([]byte, error)
	Cancel     func(ctx context.Context, node fleet.NodeID, req *rpc.CancelRequest) (*rpc.DeliverResponse, error)
	// SignRelease signs the order to start the targets at indexes, which were released at the given stamp.
	SignRelease func(c *fleet.Command, released int64, indexes []uint32) ([]byte, error)
	Release     func(ctx context.Context, node fleet.NodeID, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error)
	// Hold reports whether deliveries to a node are suspended. Its rows stay open. Hold may be nil.
	Hold func(node fleet.NodeID) bool
	// Connected returns the age of a host's connection to this voter, or false if it has none. If
	// Connected is nil, deadlines are never extended (extend.go).
	Connected func(node fleet.NodeID) (age time.Duration, ok bool)
	// Silence returns how long ago the host's machine last acknowledged a packet on that connection. If
	// Silence is nil, the leader never gives up on a host (giveup.go).
	Silence func(node fleet.NodeID) (silence time.Duration, connected bool)

	// Agent returns what a host has advertised in its heartbeats. If it is nil, nothing is known.
	Agent func(node fleet.NodeID) (agent Agent, known bool)
	// Apart returns a predicate, valid for one scheduling pass, that reports whether a target must
	// wait for other hosts to finish. A target for which it returns false counts as started. Apart
	// may be nil.
	Apart func(c *fleet.Command) func(node fleet.NodeID) bool

	// Tree configures delivery through relays for commands with many targets. If nil, all
	// deliveries are direct.
	Tree *TreeConfig

	// Keep stores the details of results on this host.
	Keep func(details [][]byte) error
	// Copy replicates details stored by Keep to a second voter before the results are
	// acknowledged. Failed copies are retried later.
	Copy func(ctx context.Context, details [][]byte)

	Now    func() time.Time
	Logger *slog.Logger
}

// Dispatcher drives the open commands while this host is the leader.
type Dispatcher struct {
	cfg   Config
	slots chan struct{} // semaphore for deliveries in flight
	coll  *collector
	since time.Time // when this host became the leader

	pace  relay.Pace     // response times of the leader's children in relay trees
	trees sync.WaitGroup // running relay trees

	blameMu sync.Mutex // guards blamed
	blamed  map[fleet.NodeID]*Blame

	fanoutsMu sync.Mutex // guards fanouts
	fanouts   map[fleet.CommandID]*fanout
}

// New returns a Dispatcher. Call Lead to start it.
func New(cfg Config) *Dispatcher {
	return &Dispatcher{
		cfg:     cfg,
		slots:   make(chan struct{}, maxDeliveries),
		coll:    newCollector(cfg),
		blamed:  map[fleet.NodeID]*Blame{},
		fanouts: map[fleet.CommandID]*fanout{},
	}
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
		changed := store.WatchCommands()
		abandoned := store.Abandoned()

		var resumed <-chan time.Time
		for _, c := range store.OpenCommands() {
			if store.HoldsCommand(c) {
				// Automation is paused. Poll, because resuming it does not change any command.
				resumed = time.After(time.Second)
				continue
			}
			if following[c.ID] {
				continue
			}

			following[c.ID] = true
			wg.Go(func() {
				if err := d.runLoop(ctx, c.ID); err != nil && ctx.Err() == nil {
					d.cfg.Logger.Error("failed to dispatch command", "command", c.ID, "err", err)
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

// Report commits a host's signed result and returns the log index at which it, or an earlier
// result for the same target, became final. The caller must have authenticated the connection
// as node.
func (d *Dispatcher) Report(ctx context.Context, node fleet.NodeID, result, detail []byte) (uint64, error) {
	r, err := ticket.ParseResult(result)
	if err != nil {
		return 0, fleet.Errorf(fleet.Invalid, "cannot parse result: %w", err)
	}
	c := d.cfg.Store().Command(r.Command)
	if c == nil {
		return 0, fleet.Errorf(fleet.NotFound, "no command %s", r.Command)
	}

	reply := make(chan commitResult, 1)
	if err := d.submit(ctx, c, node, result, detail, reply); err != nil {
		return 0, err
	}

	d.fanoutsMu.Lock()
	tree := d.fanouts[c.ID]
	d.fanoutsMu.Unlock()
	if tree != nil {
		tree.reportedDirectly(r.Index, detail)
	}

	select {
	case a := <-reply:
		return a.index, a.err
	case <-ctx.Done():
		return 0, fleet.Errorf(fleet.Unknown, "timed out waiting for the result to be committed: %w", context.Cause(ctx))
	}
}

// submit validates a result against the command and passes it to the collector. If reply is
// not nil, it receives the outcome of the commit.
func (d *Dispatcher) submit(
	ctx context.Context, c *fleet.Command, node fleet.NodeID, result, detail []byte, reply chan<- commitResult,
) error {
	store := d.cfg.Store()
	row, err := Accept(store, c, node, result, detail)
	if err != nil {
		return err
	}

	// Acknowledge an already final result again. The host missed the first acknowledgement, and
	// the previous leader may have died with the only copy of the details.
	if committedAt, detailMatches := findCommitted(store, c, &row); committedAt != 0 {
		if len(detail) > 0 && detailMatches {
			if err := d.coll.storeDetails([][]byte{detail}); err != nil {
				return err
			}
			d.cfg.Copy(ctx, [][]byte{detail})
		}
		if reply != nil {
			reply <- commitResult{index: committedAt}
		}
		return nil
	}

	it := item{
		command: c.ID,
		attempt: c.Attempt,
		row:     row,
		reply:   reply,
		detail:  detail,
		urgent:  c.Staged() && row.State.IsError(), // commit failures before more targets start
	}

	// The results of a large command wait to share an entry. The counts in c may be out of date.
	if current := store.Command(c.ID); current != nil {
		it.expected = expectedRows(current, row.State)
		it.due = d.cfg.Now().Add(gatherTime(it.expected))
	}
	return d.coll.add(ctx, it)
}

// findCommitted returns the log index by which the target of row had a final result, or 0 if it has
// none yet. detailMatches is false if that result is known to have other details than row.
func findCommitted(store *state.Store, c *fleet.Command, row *fleet.Invocation) (index uint64, detailMatches bool) {
	if c.History != nil {
		return c.Index, true // the rows are archived, so use the index of the Seal entry
	}
	old := store.Invocation(c.ID, row.Index)
	if old == nil || !old.State.Final() {
		return 0, false
	}
	return old.Decided, old.Detail == row.Detail
}

// Accept verifies that result is signed by node and is for node's own invocation of c, and
// converts it to a row.
func Accept(store *state.Store, c *fleet.Command, node fleet.NodeID, result, detail []byte) (fleet.Invocation, error) {
	var none fleet.Invocation
	r, err := ticket.ParseResult(result)
	if err != nil {
		return none, fleet.Errorf(fleet.Invalid, "cannot parse result: %w", err)
	}

	n := store.Node(node)
	if n == nil {
		return none, fleet.Errorf(fleet.Denied, "node %s is not enrolled", node)
	}
	if err := r.Verify(n.Key); err != nil { // a relay may have modified the result
		return none, err
	}

	info := store.Fleet()
	switch {
	case r.Fleet != info.ID:
		return none, fleet.Errorf(fleet.Denied, "the result is for another fleet")
	case r.Node != node:
		return none, fleet.Errorf(fleet.Denied, "node %s sent a result that belongs to node %s", node, r.Node)
	case r.Command != c.ID || r.Attempt != c.Attempt:
		return none, fleet.Errorf(fleet.Denied, "the result is for command %s attempt %d, not %s attempt %d",
			r.Command, r.Attempt, c.ID, c.Attempt)
	case int64(r.Index) >= int64(len(c.Targets)) || c.Targets[r.Index] != node:
		return none, fleet.Errorf(fleet.Denied, "node %s is not target %d of command %s", node, r.Index, c.ID)
	case !r.State.Final() || !r.State.Valid() || r.State == fleet.Terminated:
		return none, fleet.Errorf(fleet.Invalid, "a host cannot report state %s", r.State)
	case len(detail) > 0 && fleet.Sum(detail) != r.Detail:
		return none, fleet.Errorf(fleet.Denied, "result details do not match the signed digest")
	}

	row := fleet.Invocation{
		Index:      r.Index,
		State:      r.State,
		Code:       r.Code,
		Started:    r.Started,
		Ended:      r.Ended,
		Detail:     r.Detail,
		DetailSize: r.DetailSize,
		Reason:     r.Reason,
		Signature:  r.Signature,

		ReasonCodes: r.ReasonCodes,
		PatchRemark: r.PatchRemark,
	}

	// Rows from many hosts share an entry, so check this one now: if Apply rejected it, the others
	// would be lost too.
	alone := &entry.Results{Stamp: c.Created, Command: c.ID, Attempt: c.Attempt, Rows: []fleet.Invocation{row}}
	if err := alone.Check(); err != nil {
		return none, err
	}
	return row, nil
}
