package gossip

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"fleet/node/fleet"
)

// This file lets a context cancel a join. To join, memberlist dials a known host, the seed, and
// exchanges member lists with it. But memberlist's Join takes no context.
//
// joinThrough therefore stores the seed and the context in the transport, and gives memberlist a
// placeholder address. When memberlist asks the transport to dial that address, DialAddressTimeout
// dials the seed instead. If the context ends, the dial is canceled or the connection is closed.

// placeholder is the address that Join passes to memberlist in place of the seed's. Otherwise
// memberlist would resolve host names itself and dial without the caller's context.
const placeholder = "0.0.0.0:1"

// joinThrough calls join with the placeholder address and redirects its dial to seed, bound to
// ctx. Only one call may run at a time.
func (p *port) joinThrough(ctx context.Context, seed Seed, join func(addr string) error) error {
	t := &joinTarget{ctx: ctx, seed: seed}
	p.join.Store(t)
	defer p.join.Store(nil)
	stop := context.AfterFunc(ctx, t.interrupt)
	defer stop()

	err := join(string(seed.Node) + "/" + placeholder)
	if err == nil {
		return nil
	}
	if cause := t.dialError(); cause != nil {
		return cause // memberlist's error would show the placeholder instead of the seed's address
	}
	return err
}

// DialAddressTimeout opens a stream to a member or to the seed of a join.
func (p *port) DialAddressTimeout(addr memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(p.ctx, timeout)
	defer cancel()

	// memberlist also dials members during a join. Only the placeholder refers to the seed.
	node := fleet.NodeID(addr.Name)
	joining := p.join.Load()
	forJoin := addr.Addr == placeholder && joining != nil && joining.seed.Node == node
	if !forJoin {
		return p.dial(ctx, Seed{Node: node, Address: addr.Addr})
	}

	stop := context.AfterFunc(joining.ctx, cancel)
	defer stop()
	conn, err := p.dial(ctx, joining.seed)
	return joining.recordDial(conn, err)
}

// joinTarget is the seed that placeholder refers to during a Join.
type joinTarget struct {
	ctx  context.Context // cancels the dial and the state exchange
	seed Seed

	mu   sync.Mutex // guards the fields below
	conn net.Conn
	err  error // the dial error
}

// recordDial stores the result of dialing the seed, for interrupt and dialError, and returns it.
// If the join was canceled meanwhile, interrupt may already have run, so the dial counts as failed.
func (t *joinTarget) recordDial(conn net.Conn, err error) (net.Conn, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if cause := t.ctx.Err(); cause != nil {
		if err == nil {
			_ = conn.Close() // the join was canceled
		}
		err = cause
	}
	t.conn, t.err = conn, err
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// interrupt aborts the exchange of member lists, if it has begun.
func (t *joinTarget) interrupt() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conn != nil && t.err == nil {
		_ = t.conn.Close() // the pending read or write reports the error
	}
}

func (t *joinTarget) dialError() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.err
}
