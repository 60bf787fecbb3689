package dispatch

// This file sends requests (orders) directly to the targets of a command.
//
// A delivery includes the ticket, which is the voters' signed permission to run the command, and a
// Merkle path that proves that the host is a target. The voters sign only shortly after a signing
// round (a mint) is committed, so a late ticket needs a new mint. A host verifies the signatures
// against trust.json, the list of voters.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// deliver sends the command to one host. The outcome goes to handleOutcome.
func (l *deliveryLoop) deliver(ctx context.Context, store *state.Store, c *fleet.Command, index uint32) {
	req := &rpc.DeliverRequest{
		Ticket:       l.ticket,
		Index:        index,
		Path:         l.merkleTree(c).Path(int(index)),
		Document:     store.Content(c.Document),
		DocumentName: c.DocumentName,
		Parameters:   c.Parameters,
		Operator:     c.Operator,
	}
	req.Trust = l.host(index).takeTrustUpdate(store)

	// The delivery deadline does not apply to a host that has accepted the command before.
	row := store.Invocation(c.ID, index)
	undelivered := row != nil && row.State == fleet.Pending && !l.host(index).accepted

	pending := outcome{index: index, kind: orderDeliver, stopped: c.Stopped()}
	l.send(ctx, pending, func(ctx context.Context) (*rpc.DeliverResponse, error) {
		if undelivered {
			return l.d.deliverInTime(ctx, c, req)
		}
		return l.d.cfg.Deliver(ctx, c.Targets[index], req)
	})
}

// query asks one host for the state of the command. The outcome goes to handleOutcome.
func (l *deliveryLoop) query(ctx context.Context, c *fleet.Command, index uint32) {
	l.send(ctx, outcome{index: index, kind: orderQuery}, func(ctx context.Context) (*rpc.DeliverResponse, error) {
		return l.d.cfg.Query(ctx, c.Targets[index], &rpc.QueryCommandRequest{Command: c.ID, Attempt: c.Attempt})
	})
}

// cancel sends a signed cancellation to the targets at indexes. The outcomes go to handleOutcome.
func (l *deliveryLoop) cancel(ctx context.Context, store *state.Store, c *fleet.Command, indexes []uint32) error {
	named := indexes
	if c.Cancelled() {
		named = nil // one cancellation covers every target
	}
	signed, err := l.d.cfg.SignCancel(c, named)
	if err != nil {
		return fmt.Errorf("cancel: %w", err)
	}

	for _, index := range indexes {
		req := &rpc.CancelRequest{Cancel: signed, Index: index, Path: l.merkleTree(c).Path(int(index))}
		req.Trust = l.host(index).takeTrustUpdate(store)
		l.send(ctx, outcome{index: index, kind: orderCancel}, func(ctx context.Context) (*rpc.DeliverResponse, error) {
			return l.d.cfg.Cancel(ctx, c.Targets[index], req)
		})
	}
	return nil
}

// send calls one host in the background as soon as a delivery slot is free.
func (l *deliveryLoop) send(ctx context.Context, o outcome, call func(context.Context) (*rpc.DeliverResponse, error)) {
	h := l.host(o.index)
	orderCtx, stop := context.WithCancel(ctx) // also ends when another order replaces this one
	h.busy = true
	h.sentAt = l.d.cfg.Now()
	h.stop = stop
	l.busy++

	l.wg.Go(func() {
		defer stop()
		select {
		case l.d.slots <- struct{}{}:
			callCtx, cancel := context.WithTimeout(orderCtx, deliverTimeout)
			o.resp, o.err = call(callCtx)
			cancel()
			<-l.d.slots
		case <-orderCtx.Done():
			o.err = orderCtx.Err()
		}

		select {
		case l.outcomes <- o:
		case <-ctx.Done(): // the delivery loop has exited, and relayed outcomes may have filled the channel
		}
	})
}

// takeTrustUpdate returns the trust.json to attach to an order, and records that it was sent. It
// returns nil unless the host may need a newer one.
func (h *host) takeTrustUpdate(store *state.Store) []byte {
	if !h.staleTrust {
		return nil
	}
	trust := store.Trust()
	h.sentTrust = trust.Version
	return trust.Raw()
}

// merkleTree returns the Merkle tree of the targets, building it on first use.
func (l *deliveryLoop) merkleTree(c *fleet.Command) *ticket.Tree {
	if l.tree == nil {
		l.tree = ticket.NewTree(c.Targets)
	}
	return l.tree
}

// ensureTicket obtains a ticket, proposing a new mint if the newest is too old to sign. It
// replaces a ticket signed under an older trust.json, which may lack signatures that hosts now
// require.
func (l *deliveryLoop) ensureTicket(ctx context.Context, c *fleet.Command, now time.Time) error {
	trust := l.d.cfg.Store().Trust().Version
	if l.ticket != nil && l.mint == c.Mint.N && l.trust == trust {
		return nil
	}

	signed, err := l.d.cfg.Collect(ctx, c)
	if errors.Is(err, l.d.cfg.StaleMint) {
		c, err = l.mintAgain(ctx, c, now)
		if err != nil {
			return err
		}
		signed, err = l.d.cfg.Collect(ctx, c)
	}
	if err != nil {
		return err
	}

	l.ticket = signed.Encode()
	l.mint = c.Mint.N
	l.trust = trust
	return nil
}

// nextMint returns the entry for a new signing round.
func nextMint(c *fleet.Command, now time.Time) *entry.Mint {
	return &entry.Mint{
		Stamp:     now.UnixNano(),
		Command:   c.ID,
		Attempt:   c.Attempt,
		N:         c.Mint.N + 1,
		NotBefore: now.UnixNano(),
	}
}

// mintAgain commits a new signing round and returns the updated command.
func (l *deliveryLoop) mintAgain(ctx context.Context, c *fleet.Command, now time.Time) (*fleet.Command, error) {
	a, err := l.d.cfg.Propose(ctx, nextMint(c, now))
	if err := cmp.Or(err, a.Err); err != nil {
		return nil, fmt.Errorf("start a new signing round: %w", err)
	}

	updated := l.d.cfg.Store().Command(c.ID)
	if updated == nil {
		return nil, errors.New("the command no longer exists")
	}
	return updated, nil
}
