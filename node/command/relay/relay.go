// Package relay fans commands out from host to host, so that the leader contacts only a few
// hosts, which forward to the rest. It implements both the leader's end (Parent, used by
// node/command/dispatch) and the host's (Relay, which is a child of one parent and the parent
// of its own children).
//
//   - A relay can only drop or delay messages. Everything it forwards is signed:
//     tickets by k voters, results and receipts by their hosts, and
//     acknowledgements and cancels by a voter.
//   - A relay serves any peer with a valid ticket that targets it, and forwards
//     only to the ticket's targets. It verifies every Merkle path in the order
//     first, so neither an outsider nor a stolen host key can make it send
//     anything.
//   - A parent monitors its children. If one does not accept, stops responding,
//     disconnects or makes no progress, its unanswered targets go to the next
//     host in the order or are contacted individually. The leader delivers
//     directly to any that remain. The hosts' journals discard duplicates.
//   - Acknowledgements, cancels and releases travel down the same streams. Each
//     relay verifies the signature before forwarding to the affected children.
//   - A host sends its result to its parent, and directly to a voter if it is not
//     acknowledged within seconds (node/command/runcmd).
//   - Everything is bounded: targets per order, concurrent orders, the order rate
//     per peer, children being opened, and the queues in both directions.
//
// Package dispatch plans the tree, and package runcmd decides whether a host may run a command.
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
	// MaxOrders limits the concurrent orders on one host. Further orders are refused, and the
	// parent picks another relay.
	MaxOrders = 64

	// maxRefused is how many messages without a valid voter signature a parent may send before its
	// stream is closed. This happens with an honest parent only if this host's list of voters is
	// stale.
	maxRefused = 16

	// receiptDelay is how long a host waits for a result before it sends a
	// receipt: a short command then costs one message, not two.
	receiptDelay = 250 * time.Millisecond

	// crowdedReceiptDelay replaces receiptDelay for a command with more than Crowd targets. It is
	// shorter, because the next relays of such a command wait for the answers of the earlier ones.
	crowdedReceiptDelay = 100 * time.Millisecond
)

// orderRate limits how often a non-quorum peer may ask this host to relay, which only the
// deeper trees of earlier releases do. Voters are not limited.
var orderRate = quota.Rate{PerSecond: 1, Burst: 64}

// maxParents is the number of peers that the orderRate limiter tracks.
const maxParents = 4096

// Job is one command on this host, as a relay sees it.
type Job interface {
	// Deliver delivers the command to the local host.
	Deliver(ctx context.Context, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error)
	// Result yields the local result and its details once, if they can be relayed.
	Result() <-chan runcmd.Answer
	// Acknowledged records that the result with this ID was committed at index.
	Acknowledged(id ticket.ResultID, index uint64)
	// Close unsubscribes from the result.
	Close()
}

// Config holds a Relay's dependencies.
type Config struct {
	Self    fleet.NodeID
	Fleet   fleet.ID
	Key     identity.PrivateKey // agent key: signs receipts
	Trust   func() *identity.Trust
	Tickets *ticket.Verifier
	// Time returns fleet time, or false if it is unknown.
	Time func() (time.Time, bool)

	Job     func(command fleet.CommandID, attempt uint32) Job
	Cancel  func(ctx context.Context, req *rpc.CancelRequest) (*rpc.DeliverResponse, error)
	Release func(ctx context.Context, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error)
	Open    func(ctx context.Context, node fleet.NodeID, order *rpc.CarryOrder) (Stream, error)
	// Life is canceled when the host stops, which closes all streams.
	Life   context.Context
	Logger *slog.Logger
	At     failpoint.Hook // nil except in tests
}

// Relay is a host's node in the relay trees of commands.
type Relay struct {
	cfg   Config
	slots chan struct{}
	pace  Pace
	asked *quota.Limiter[fleet.NodeID] // limits relay requests per sending peer

	carried  atomic.Int64
	refusals logging.Sometimes // rate-limits logging of rejected messages
}

// Carried returns the number of orders that this host has accepted since it started.
func (r *Relay) Carried() int64 { return r.carried.Load() }

// New returns a Relay. It starts no goroutines.
func New(cfg Config) *Relay {
	return &Relay{cfg: cfg, slots: make(chan struct{}, MaxOrders), asked: quota.New[fleet.NodeID](orderRate, maxParents)}
}

// check fully verifies an order before the relay acts on it.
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
		return nil, fleet.Errorf(fleet.Denied, "the ticket belongs to another fleet")
	case o.Items[0].Node != r.cfg.Self:
		return nil, fleet.Errorf(fleet.Denied, "the relayed command is addressed to another host, %s", o.Items[0].Node)
	case fleet.Sum(o.Document) != t.Document || fleet.Sum(o.Parameters) != t.Parameters:
		return nil, fleet.Errorf(fleet.Denied, "the document or parameters do not match the ticket")
	}

	now, known := r.cfg.Time()
	switch {
	case !known:
		return nil, fleet.Errorf(fleet.Unavailable, "this host has not recently received the time from enough voters")
	case now.UnixNano() > t.NotAfter:
		return nil, fleet.Errorf(fleet.Denied, "the command's start deadline has passed")
	}

	seen := make(map[uint32]bool, len(o.Items))
	for i := range o.Items {
		item := &o.Items[i]
		if seen[item.Index] || !ticket.VerifyPath(t.Root, t.Targets, item.Index, item.Node, item.Path) {
			return nil, fleet.Errorf(fleet.Denied, "%s is not target %d of the ticket, or is listed twice", item.Node, item.Index)
		}
		seen[item.Index] = true
	}
	return t, nil
}

// timeUntilExpiry returns the time until the command expires, allowing for clock skew.
func (r *Relay) timeUntilExpiry(t *ticket.Ticket) time.Duration {
	now, _ := r.cfg.Time()
	return time.Unix(0, t.Expires).Add(runcmd.Skew).Sub(now)
}

// Serve handles one Carry stream. It implements rpc.CarryHandler.
func (r *Relay) Serve(
	ctx context.Context, peer identity.Peer, order *rpc.CarryOrder,
	recv func() (*rpc.CarryDown, error), send func(*rpc.CarryUp) error,
) error {
	select {
	case r.slots <- struct{}{}:
		defer func() { <-r.slots }()
	default:
		return fleet.Errorf(fleet.Throttled, "this host is already relaying %d commands", MaxOrders)
	}

	t, err := r.check(order)
	if err != nil {
		return err
	}
	hasChildren := len(order.Items) > 1 // the first item is this host
	if hasChildren && peer.Role != fleet.RoleQuorum {
		if wait := r.asked.Take(peer.Node, time.Now()); wait > 0 {
			return fleet.Errorf(fleet.Throttled, "%s exceeded the rate limit for relay requests", peer.Node)
		}
	}

	if hasChildren {
		r.cfg.At.Reach(failpoint.Relay, t.Command)
	}
	if err := send(&rpc.CarryUp{Accepted: uint32(len(order.Items))}); err != nil {
		return err
	}
	if hasChildren {
		r.cfg.At.Reach(failpoint.Relayed, t.Command)
	}
	r.carried.Add(1)
	return r.serveAccepted(ctx, peer.Node, t, order, recv, send)
}

// serveAccepted delivers a verified order to this host and its children, and then passes reports up
// and the voters' messages down until the stream ends.
func (r *Relay) serveAccepted(
	ctx context.Context, peer fleet.NodeID, t *ticket.Ticket, order *rpc.CarryOrder,
	recv func() (*rpc.CarryDown, error), send func(*rpc.CarryUp) error,
) error {
	// The stream ends when the subtree is complete, the command expires, the parent closes it or this
	// host stops.
	ctx, expire := context.WithTimeout(ctx, r.timeUntilExpiry(t))
	defer expire()

	// Deferred calls run in reverse order, so the goroutines are canceled before they are awaited.
	ctx, cancel := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel(nil)

	unwatch := context.AfterFunc(r.cfg.Life, func() { cancel(context.Cause(r.cfg.Life)) })
	defer unwatch()

	local := &localTarget{
		relay:  r,
		ticket: t,
		item:   order.Items[0],
		up:     newUpward(t, len(order.Items)),
		down:   make(chan *voterMessage, maxDown),
	}
	job := r.cfg.Job(t.Command, t.Attempt)

	var parent *Parent // this host's role toward its children; nil on a leaf
	var children sync.WaitGroup
	if len(order.Items) > 1 {
		parent = NewParent(r.parentConfig(ctx, t, local.up), order)
		children.Go(func() { parent.Carry(ctx, order.Ticket, Children(order.Items)) })
	}

	wg.Go(func() { local.run(ctx, job, order) })

	// The subtree is complete once this host's result is acknowledged and all children are done.
	wg.Go(func() {
		local.listen(ctx, job)
		if parent == nil {
			cancel(nil) // a leaf has nothing left to send
		}
		children.Wait()
		local.up.complete.Store(true)
	})

	// recv blocks until the stream closes, which happens after Serve returns. So wg must not wait for it.
	go func() {
		err := r.receive(peer, recv, parent, local)
		cancel(err)
	}()

	err := local.up.run(ctx, send)
	cancel(err)
	return err
}

// parentConfig configures this host as the parent of its children, whose reports go to up.
func (r *Relay) parentConfig(ctx context.Context, t *ticket.Ticket, up *upward) ParentConfig {
	unreached := func(item rpc.CarryItem, why string) {
		up.add(ctx, rpc.CarrySaid{Index: item.Index, State: rpc.CarryUnreached, Reason: truncateReason(why)})
	}
	return ParentConfig{
		Open: r.cfg.Open,
		OnReports: func(_ fleet.NodeID, reports []rpc.CarrySaid) (rejected map[int]bool) {
			if slices.ContainsFunc(reports, func(s rpc.CarrySaid) bool { return len(s.Result) > 0 }) {
				r.cfg.At.Reach(failpoint.Forward, t.Command)
			}
			up.add(ctx, reports...)
			return nil // only the leader verifies reports
		},
		Lost: unreached,
		OnDetached: func(items []rpc.CarryItem) {
			for _, item := range items {
				unreached(item, "the relay lost its connection to the host")
			}
		},
		Pace:    &r.pace,
		Targets: int(t.Targets),
	}
}

// receive verifies the voters' messages that peer sends, and passes them to this host's children
// and to local. parent is nil on a leaf. It returns the reason to end the stream.
func (r *Relay) receive(peer fleet.NodeID, recv func() (*rpc.CarryDown, error), parent *Parent, local *localTarget) error {
	refused := 0
	for {
		down, err := recv()
		if err != nil {
			return err // the peer closed the stream
		}

		message, err := r.verifyMessage(down, local.ticket)
		if err != nil {
			r.refusals.Log(time.Now(), func(suppressed int) {
				r.cfg.Logger.Warn("dropped invalid message from parent relay",
					"peer", peer, "command", local.ticket.Command, "err", err, "suppressed", suppressed)
			})
			refused++
			if refused == maxRefused {
				return err
			}
			continue
		}

		if parent != nil {
			recipients := parent.forward(message)
			if message.release != nil { // these hosts now start, so their reports are expected
				local.up.released.Add(int64(recipients))
			}
		}
		local.enqueue(message)
	}
}

// verifyMessage parses a message from the parent, and checks that a voter signed it.
func (r *Relay) verifyMessage(down *rpc.CarryDown, t *ticket.Ticket) (*voterMessage, error) {
	message, err := parseMessage(down)
	if err != nil {
		return nil, err
	}
	if err := message.verify(r.cfg.Tickets, r.cfg.Trust(), t); err != nil {
		return nil, err
	}
	return message, nil
}

// Children returns the subtrees directly below items[0]. items lists a tree depth first, and Below
// counts an item's descendants. For A(3) B(1) C(0) D(0), it returns [B C] and [D].
func Children(items []rpc.CarryItem) (branches [][]rpc.CarryItem) {
	for i := 1; i < len(items); {
		end := i + 1 + int(items[i].Below)
		branches = append(branches, items[i:end])
		i = end
	}
	return branches
}

// maxReason is the maximum length in bytes of a relayed error.
const maxReason = 200

func truncateReason(s string) string { return strings.ToValidUTF8(s[:min(len(s), maxReason)], "") }
