// Package relay carries commands from hosts to hosts, so that the leader need
// not speak with each: it gives an order to a few, they give it to the others.
// The same code is the leader's end (Parent, used by node/command/dispatch) and the
// host's (Relay: a child to one parent, and the parent of its own children).
//
//   - A relay can drop and delay, and nothing else. What it carries is signed:
//     the ticket by k voters, results and receipts by the hosts that they are
//     about, acknowledgements and cancels by a voter.
//   - It serves whoever brings a genuine ticket that names it, and only hosts
//     that the ticket names: every path of the order is verified before a byte
//     goes further. A stranger, or a stolen host's key, makes it send nothing.
//   - A parent watches its children: one that does not accept, falls silent,
//     breaks off, or carries nothing to its targets in time loses those of which
//     nothing was heard. The next in the order takes them, or they are carried
//     to one by one; whom nobody reaches is the leader's again, which asks
//     directly as it does without a tree. Twice is harmless: the hosts' journals
//     see to that.
//   - What a voter says to hosts of the command goes down the same streams:
//     acknowledgements, cancels, releases. Each relay checks the signature before
//     it passes one on, to those below whom it is for.
//   - A host gives a result to its parent and, when no acknowledgement came
//     within seconds, to a voter itself (node/command/runcmd).
//   - Everything is bounded: targets of an order, orders at work, how often one
//     host may have another carry for it, children that are waited for, what waits to go up or down.
//
// What is not here: which host carries to which (node/command/dispatch plans it) and
// whether a host may run something (node/command/runcmd).
package relay

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/logging"
	"fleet/node/lib/quota"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
)

const (
	// MaxOrders is how many orders one host works on at once; one more is
	// refused, and the parent gives it to another.
	MaxOrders = 64

	flushAfter = 25 * time.Millisecond // what a relay heard waits so long for more

	// crowdedFlush replaces flushAfter above Crowd targets: each message costs the leader
	// about as much as two results.
	crowdedFlush = 500 * time.Millisecond

	// maxRefused is how many messages that no voter signed a parent may pass on
	// before it is listened to no more. An honest one passes on none, unless this
	// host has not heard yet who votes now.
	maxRefused = 16

	// receiptDelay is how long a host waits for a result before it sends a
	// receipt: a short command then costs one message, not two.
	receiptDelay = 100 * time.Millisecond
)

// orderRate is how often another host may have this one carry to others. Only the
// deeper trees of earlier releases need that. Voters are not limited.
var orderRate = quota.Rate{PerSecond: 1, Burst: 64}

// maxParents is how many hosts are told apart for that.
const maxParents = 4096

// Job is one command on this host, as a relay sees it.
type Job interface {
	// Deliver gives the command to the host itself.
	Deliver(ctx context.Context, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error)
	// Result gives the host's result with its details once, if it is of those
	// that climb.
	Result() <-chan runcmd.Answer
	// Acknowledged says that the result with this ID is in the log.
	Acknowledged(id ticket.ResultID, index uint64)
	// Close ends the interest in the result.
	Close()
}

// Config is what a Relay works with.
type Config struct {
	Self    fleet.NodeID
	Fleet   fleet.ID
	Key     identity.PrivateKey // agent key: signs receipts
	Trust   func() *identity.Trust
	Tickets *ticket.Verifier
	// Time is the time of the fleet, or false.
	Time func() (time.Time, bool)

	Job     func(command fleet.CommandID, attempt uint32) Job
	Cancel  func(ctx context.Context, req *rpc.CancelRequest) (*rpc.DeliverResponse, error)
	Release func(ctx context.Context, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error)
	Open    func(ctx context.Context, node fleet.NodeID, order *rpc.CarryOrder) (Stream, error)
	// Life ends when the host stops: streams do not keep it waiting.
	Life   context.Context
	Logger *slog.Logger
	At     failpoint.Hook // nil but in tests
}

// Relay is a host's part in the trees of commands.
type Relay struct {
	cfg   Config
	slots chan struct{}
	pace  Pace
	asked *quota.Limiter[fleet.NodeID] // orders with others below, by who brought them

	carried  atomic.Int64
	refusals logging.Sometimes // of what parents pass on
}

// Carried is how many orders this host has accepted since it started.
func (r *Relay) Carried() int64 { return r.carried.Load() }

// New makes a relay; it starts nothing.
func New(cfg Config) *Relay {
	return &Relay{cfg: cfg, slots: make(chan struct{}, MaxOrders), asked: quota.New[fleet.NodeID](orderRate, maxParents)}
}

// check verifies all that an order says before anything is done for it.
func (r *Relay) check(o *rpc.CarryOrder) (*ticket.Ticket, error) {
	signed, err := ticket.ParseSigned(o.Ticket)
	if err != nil {
		return nil, err
	}
	t, err := r.cfg.Tickets.Verify(signed, r.cfg.Trust())
	if err != nil {
		return nil, err
	}
	switch {
	case t.Fleet != r.cfg.Fleet:
		return nil, fleet.Errorf(fleet.Denied, "the ticket is of another fleet")
	case o.Items[0].Node != r.cfg.Self:
		return nil, fleet.Errorf(fleet.Denied, "the order is for %s", o.Items[0].Node)
	case fleet.Sum(o.Document) != t.Document || fleet.Sum(o.Parameters) != t.Parameters:
		return nil, fleet.Errorf(fleet.Denied, "the document or the parameters are not those that the ticket names")
	}
	now, known := r.cfg.Time()
	switch {
	case !known:
		return nil, fleet.Errorf(fleet.Unavailable, "this host has not heard the time from enough voters in the last minutes")
	case now.UnixNano() > t.NotAfter:
		return nil, fleet.Errorf(fleet.Denied, "the time in which the command may start is over")
	}
	seen := make(map[uint32]bool, len(o.Items))
	for i := range o.Items {
		item := &o.Items[i]
		if seen[item.Index] || !ticket.VerifyPath(t.Root, t.Targets, item.Index, item.Node, item.Path) {
			return nil, fleet.Errorf(fleet.Denied, "the ticket does not name %s as target %d, or the order does twice", item.Node, item.Index)
		}
		seen[item.Index] = true
	}
	return t, nil
}

// left is how long anything can be heard of a command.
func (r *Relay) left(t *ticket.Ticket) time.Duration {
	now, _ := r.cfg.Time()
	return time.Unix(0, t.Expires).Add(runcmd.Skew).Sub(now)
}

// Serve is this host's side of one Carry stream: rpc.CarryHandler.
func (r *Relay) Serve(ctx context.Context, peer identity.Peer, order *rpc.CarryOrder, recv func() (*rpc.CarryDown, error), send func(*rpc.CarryUp) error) error {
	select {
	case r.slots <- struct{}{}:
		defer func() { <-r.slots }()
	default:
		return fleet.Errorf(fleet.Throttled, "%d orders are being carried by this host", MaxOrders)
	}
	t, err := r.check(order)
	if err != nil {
		return err
	}
	carries := len(order.Items) > 1
	if carries && peer.Role != fleet.RoleQuorum && r.asked.Take(peer.Node, time.Now()) > 0 {
		return fleet.Errorf(fleet.Throttled, "%s has this host carry commands too often", peer.Node)
	}
	if carries {
		r.cfg.At.Reach(failpoint.Relay, t.Command)
	}
	if err := send(&rpc.CarryUp{Accepted: uint32(len(order.Items))}); err != nil {
		return err
	}
	if carries {
		r.cfg.At.Reach(failpoint.Relayed, t.Command)
	}
	r.carried.Add(1)
	ctx, expire := context.WithTimeout(ctx, r.left(t))
	defer expire()
	ctx, cancel := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel(nil)
	defer context.AfterFunc(r.cfg.Life, func() { cancel(context.Cause(r.cfg.Life)) })()

	own := &own{r: r, t: t, item: order.Items[0], up: newUpward(len(order.Items)), down: make(chan *word, maxDown)}
	if t.Targets > Crowd && !t.Staged() {
		own.up.delay = crowdedFlush
	}
	job := r.cfg.Job(t.Command, t.Attempt)
	var parent *Parent
	if carries {
		parent = NewParent(ParentConfig{
			Open: r.cfg.Open,
			Said: func(_ fleet.NodeID, said []rpc.CarrySaid) {
				if slices.ContainsFunc(said, func(s rpc.CarrySaid) bool { return len(s.Result) > 0 }) {
					r.cfg.At.Reach(failpoint.Forward, t.Command)
				}
				own.up.add(ctx, said...)
			},
			Lost: func(item rpc.CarryItem, why string) {
				own.up.add(ctx, rpc.CarrySaid{Index: item.Index, State: rpc.CarryUnreached, Reason: cut(why)})
			},
			Parted: func(items []rpc.CarryItem) {
				for _, item := range items {
					own.up.add(ctx, rpc.CarrySaid{Index: item.Index, State: rpc.CarryUnreached, Reason: "the connection to it has ended"})
				}
			},
			Pace: &r.pace, Targets: int(t.Targets),
		}, order)
		wg.Go(func() { parent.Carry(ctx, Children(order.Items)) })
	}
	wg.Go(func() { own.run(ctx, job, order) })
	wg.Go(func() {
		if own.listen(ctx, job); !carries {
			cancel(nil) // otherwise it would send beats until the slowest target has finished
		}
	})
	go func() { // ends with the stream, which ends when Serve has returned
		for refused := 0; ; {
			m, err := recv()
			if err != nil {
				cancel(err) // the parent has done
				return
			}
			w, err := read(m)
			if err == nil {
				err = w.verify(r.cfg.Trust(), t)
			}
			if err != nil {
				r.refusals.Log(time.Now(), func(suppressed int) {
					r.cfg.Logger.Warn("message not passed on", "peer", peer.Node, "command", t.Command, "err", err, "suppressed", suppressed)
				})
				if refused++; refused == maxRefused {
					cancel(err)
					return
				}
				continue
			}
			if parent != nil {
				parent.tell(w)
			}
			own.tell(w)
		}
	}()
	err = own.up.run(ctx, send)
	cancel(err)
	return err
}

// Children are the subtrees below the first item of one.
func Children(items []rpc.CarryItem) (branches [][]rpc.CarryItem) {
	for i := 1; i < len(items); {
		end := i + 1 + int(items[i].Below)
		branches = append(branches, items[i:end])
		i = end
	}
	return branches
}

// own is what a relay does for its own target, as a leaf does.
type own struct {
	r    *Relay
	t    *ticket.Ticket
	item rpc.CarryItem
	up   *upward
	down chan *word // for this host

	sent atomic.Pointer[ticket.ResultID] // of the result that was said; nil: none. Changed with mu held

	mu   sync.Mutex       // guards what follows; held while something is said, so that the order is kept
	held rpc.DeliverState // that was said last, before a result
}

// run delivers to this host, and says its result, or first that there will be
// one.
func (o *own) run(ctx context.Context, job Job, order *rpc.CarryOrder) {
	defer job.Close() // at once: a result that nobody waits for here goes straight to a voter
	resp, err := job.Deliver(ctx, &rpc.DeliverRequest{
		Ticket: order.Ticket, Index: o.item.Index, Path: o.item.Path,
		Document: order.Document, DocumentName: order.DocumentName, Parameters: order.Parameters, Operator: order.Operator,
	})
	if err != nil {
		o.pass(ctx, rpc.DeliverNotReady, err.Error())
		return
	}
	if o.answer(ctx, resp) {
		return
	}
	delay := receiptDelay
	if resp.State == rpc.DeliverStaged {
		delay = 0 // no result comes before it is released
	}
	timer := time.NewTimer(delay)
	defer timer.Stop()
	for {
		select {
		case s := <-job.Result():
			o.result(ctx, s.Result, s.Detail)
			return
		case <-timer.C:
			o.receipt(ctx, resp.State)
		case <-ctx.Done():
			return
		}
	}
}

// receipt says, signed, that this host holds the command.
func (o *own) receipt(ctx context.Context, state rpc.DeliverState) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.sent.Load() != nil || rank(state) <= rank(o.held) {
		return
	}
	o.held = state
	o.up.add(ctx, rpc.CarrySaid{Index: o.item.Index, State: state, Receipt: ticket.SignReceipt(o.r.cfg.Key, ticket.Receipt{
		Fleet: o.t.Fleet, Command: o.t.Command, Attempt: o.t.Attempt, Index: o.item.Index, Staged: state == rpc.DeliverStaged,
	})})
}

// answer says what the host answered, unless that is that a result follows.
func (o *own) answer(ctx context.Context, resp *rpc.DeliverResponse) (said bool) {
	switch {
	case resp.State == rpc.DeliverAccepted || resp.State == rpc.DeliverStaged:
		return false
	case len(resp.Result) > 0:
		detail := resp.Detail
		if len(detail) > rpc.MaxCarriedDetail {
			detail = nil // it has brought them to a voter, or will
		}
		o.result(ctx, resp.Result, detail)
	default:
		o.pass(ctx, resp.State, resp.Reason)
	}
	return true
}

// pass says that the host did not take the command now. That is the last word of
// it that goes this way: it will be asked directly.
func (o *own) pass(ctx context.Context, state rpc.DeliverState, reason string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if rank(state) > rank(o.held) && o.sent.Load() == nil {
		o.held = state
		o.up.add(ctx, rpc.CarrySaid{Index: o.item.Index, State: state, Reason: cut(reason)})
	}
}

func (o *own) result(ctx context.Context, result, detail []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.sent.Load() != nil || rank(o.held) == rankLast {
		return
	}
	id := ticket.ResultIDOf(result)
	o.sent.Store(&id)
	o.up.add(ctx, rpc.CarrySaid{Index: o.item.Index, State: rpc.DeliverDone, Result: result, Detail: detail})
}

// tell takes what is for this host, unless too much waits: it comes another way.
func (o *own) tell(w *word) {
	if sent := o.sent.Load(); !w.covers(o.item.Index) && (w.ack == nil || sent == nil || !w.ack.Names(*sent)) {
		return
	}
	select {
	case o.down <- w:
	default:
	}
}

// listen acts on what is for this host, aside: the journal and a command that is
// to begin take their time, which what others are told must not wait for.
func (o *own) listen(ctx context.Context, job Job) {
	for {
		select {
		case w := <-o.down:
			if o.hear(ctx, job, w); w.ack != nil {
				return // this host is done
			}
		case <-ctx.Done():
			return
		}
	}
}

func (o *own) hear(ctx context.Context, job Job, w *word) {
	var resp *rpc.DeliverResponse
	var err error
	switch {
	case w.ack != nil:
		job.Acknowledged(*o.sent.Load(), w.ack.Index)
		return
	case w.cancel != nil:
		resp, err = o.r.cfg.Cancel(ctx, &rpc.CancelRequest{Cancel: w.message.Cancel, Index: o.item.Index, Path: o.item.Path})
	default:
		resp, err = o.r.cfg.Release(ctx, &rpc.ReleaseRequest{Release: w.message.Release})
	}
	switch {
	case err != nil:
		o.r.cfg.Logger.Warn("voter's word not taken", "command", o.t.Command, "err", err)
	case len(resp.Result) > 0:
		o.answer(ctx, resp)
	case w.release != nil && resp.State == rpc.DeliverAccepted:
		o.receipt(ctx, rpc.DeliverAccepted)
	}
}

// upward is what waits to be said to the parent.
type upward struct {
	in    chan rpc.CarrySaid
	total int
	delay time.Duration
}

func newUpward(total int) *upward {
	return &upward{in: make(chan rpc.CarrySaid, min(rankLast*total, rpc.MaxCarrySaid)), total: total, delay: flushAfter}
}

func (u *upward) add(ctx context.Context, said ...rpc.CarrySaid) {
	for _, s := range said {
		select {
		case u.in <- s:
		case <-ctx.Done():
			return
		}
	}
}

// run sends reports until ctx is done, and at least one message each Beat.
func (u *upward) run(ctx context.Context, send func(*rpc.CarryUp) error) error {
	beat := time.NewTicker(Beat)
	defer beat.Stop()
	flush := time.NewTimer(time.Hour)
	defer flush.Stop()
	var batch []rpc.CarrySaid
	size := 0
	heard := map[uint32]bool{}
	results := map[uint32]bool{}
	out := func() error {
		up := &rpc.CarryUp{Heard: uint32(len(heard)), Said: batch}
		batch, size = nil, 0
		return send(up)
	}
	for {
		var now bool
		select {
		case <-ctx.Done():
			return nil
		case <-beat.C:
			now = true
		case <-flush.C:
			now = len(batch) > 0
		case s := <-u.in:
			if len(batch) == 0 {
				flush.Reset(u.delay)
			}
			if heard[s.Index] && len(s.Result) > 0 { // the leader need not verify its receipt too
				batch = slices.DeleteFunc(batch, func(old rpc.CarrySaid) bool { return old.Index == s.Index && len(old.Receipt) > 0 })
			}
			batch, size = append(batch, s), size+s.Size()
			if !heard[s.Index] && len(heard) == u.total-1 && u.delay > flushAfter {
				flush.Reset(flushAfter) // the next relay may be waiting for this one
			}
			heard[s.Index] = true
			if s.State != rpc.DeliverAccepted && s.State != rpc.DeliverStaged {
				results[s.Index] = true
			}
			// The last word, a single target's and a failure do not wait for more.
			now = len(batch) == rpc.MaxCarrySaid || size >= rpc.MaxCarryBytes || len(results) == u.total || u.total == 1 || failed(&s)
		}
		if now {
			if err := out(); err != nil {
				return err
			}
		}
	}
}

// failed reports whether something is to be known as soon as can be: a command
// may end after so many failures.
func failed(s *rpc.CarrySaid) bool {
	switch s.State {
	case rpc.DeliverAccepted, rpc.DeliverStaged:
		return false
	case rpc.DeliverDone:
	default:
		return true
	}
	r, err := ticket.ParseResult(s.Result)
	return err == nil && r.State.IsError()
}

// maxReason is how much of an error climbs.
const maxReason = 200

func cut(s string) string { return strings.ToValidUTF8(s[:min(len(s), maxReason)], "") }
