package rpc

// This file is a Client's pool of connections. Calls to the same target share one connection, and
// also share the dial that opens it. Each call acquires the connection, and releases it afterward.
//
// A connection that is broken, full or evicted is "retired": new calls no longer get it, and it is
// closed when the last running call releases it.

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"fleet/node/fleet"
)

// httpConn has the methods of http.ClientConn that calls need. sessionCaller also implements it.
type httpConn interface {
	http.RoundTripper
	io.Closer
	Available() int
	InFlight() int
	Err() error
}

// peerConn is a pooled connection, or a dial in progress.
type peerConn struct {
	target Target
	ready  chan struct{} // closed when conn or err is set
	conn   httpConn      // set before ready is closed; unusable unless err is nil
	err    error
	duplex *duplex // nil unless the host opened a duplex connection

	// Guarded by Client.mu:
	opened  time.Time // when a connection that the host opened became its route
	used    uint64    // Client.clock at the last use
	calls   int       // calls that are using or waiting for the connection
	uses    int       // calls so far
	retired bool      // not in Client.conns or reverse: closed when the last call is done
	closed  bool

	// Also guarded by Client.mu; see isSuspect.
	unanswered     bool   // the last call on this reverse connection got no response
	receivedBefore uint64 // the segments that had arrived by then
}

// acquireConn returns a connection to a target, and whether it was already in the pool. The caller must
// call release.
func (c *Client) acquireConn(ctx context.Context, to Target) (pc *peerConn, reused bool, err error) {
	pc, reused, err = c.reserveConn(to)
	if err != nil {
		return nil, false, err
	}

	select {
	case <-pc.ready:
		err = pc.err
	case <-ctx.Done():
		err = fmt.Errorf("connection not ready: %w", context.Cause(ctx))
	}
	if err != nil {
		c.release(pc)
		return nil, false, fleet.Errorf(fleet.Unavailable, "reach %s: %w", to, err)
	}
	return pc, reused, nil
}

// reserveConn counts a call on the target's connection, and starts a dial if there is no usable one.
// It does not wait for the dial.
func (c *Client) reserveConn(to Target) (pc *peerConn, reused bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return nil, false, fleet.Errorf(fleet.Unavailable, "call to %s: the client is closed", to)
	}

	pc = c.conns[to]
	if pc != nil && pc.isReady() && !pc.takesCalls() {
		c.retireLocked(pc, afterRunningCalls)
		pc = nil
	}

	reused = pc != nil
	if !reused {
		if !c.makeRoomLocked() {
			return nil, false, fleet.Errorf(fleet.Throttled, "call to %s: all %d connections to peers are in use", to, maxConns)
		}
		pc = &peerConn{target: to, ready: make(chan struct{})}
		c.conns[to] = pc
		c.all[pc] = struct{}{}
		c.work.Add(1)
		go c.open(pc)
	}

	c.clock++
	pc.used = c.clock
	pc.calls++
	pc.uses++
	return pc, reused, nil
}

// open dials on behalf of all callers waiting for pc, so it outlives the call that started it.
func (c *Client) open(pc *peerConn) {
	defer c.work.Done()
	ctx, cancel := context.WithTimeout(context.WithValue(c.ctx, targetKey{}, pc.target), dialTimeout)
	defer cancel()
	conn, err := c.transport.NewClientConn(ctx, "http", "peer:1") // the dial looks at the target in ctx

	c.mu.Lock()
	pc.conn, pc.err = conn, err
	close(pc.ready)
	if err != nil {
		delete(c.all, pc)
		c.retireLocked(pc, afterRunningCalls)
	}
	c.noteDialLocked(pc.target, err)

	// A connection cannot be closed during its dial, so catch up with a Close or an eviction.
	clientClosed := c.ctx.Err() != nil
	c.closeIfDoneLocked(pc, clientClosed)
	c.mu.Unlock()

	if err == nil {
		c.watch(pc, conn)
	}
}

// watch retires a connection when it breaks.
func (c *Client) watch(pc *peerConn, conn *http.ClientConn) {
	conn.SetStateHook(func(cc *http.ClientConn) {
		if cc.Err() != nil {
			c.retire(pc)
		}
	})
}

// release releases a connection obtained from acquireConn or acquireReverseConn.
func (c *Client) release(pc *peerConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	pc.calls--
	c.closeIfDoneLocked(pc, afterRunningCalls)
}

// Forget closes the connection to a target that is unlikely to be called again soon. It keeps one
// that has served more than one call, because other callers may be using that target too.
func (c *Client) Forget(to Target) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if pc := c.conns[to]; pc != nil && pc.calls == 0 && pc.uses == 1 {
		c.retireLocked(pc, afterRunningCalls)
	}
}

// retire removes a connection from the pool, and lets its running calls finish.
func (c *Client) retire(pc *peerConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.retireLocked(pc, afterRunningCalls)
}

func (c *Client) retireLocked(pc *peerConn, now bool) {
	if c.conns[pc.target] == pc {
		delete(c.conns, pc.target)
	}
	if c.reverse[pc.target.Node] == pc {
		delete(c.reverse, pc.target.Node)
	}
	pc.retired = true
	c.closeIfDoneLocked(pc, now)
}

// closeIfDoneLocked closes a retired connection that has no calls, or any connection if now is
// set. It does so in the background, because closing TLS writes to the peer and can take
// seconds.
func (c *Client) closeIfDoneLocked(pc *peerConn, now bool) {
	if pc.closed || !pc.isReady() || pc.err != nil {
		return
	}
	drained := pc.retired && pc.calls <= 0
	if !now && !drained {
		return
	}

	pc.closed = true
	delete(c.all, pc)
	c.work.Go(func() { _ = pc.conn.Close() }) // the connection is broken or unused, so the error is irrelevant
}

// makeRoomLocked evicts the least recently used idle connection if the pool is full. It
// returns false if all connections are busy.
func (c *Client) makeRoomLocked() bool {
	if len(c.conns) < maxConns {
		return true
	}
	var oldest *peerConn
	for _, pc := range c.conns {
		if pc.calls == 0 && (oldest == nil || pc.used < oldest.used) {
			oldest = pc
		}
	}
	if oldest == nil {
		return false
	}
	c.retireLocked(oldest, afterRunningCalls)
	return true
}

func (pc *peerConn) isReady() bool {
	select {
	case <-pc.ready:
		return true
	default:
		return false
	}
}

// takesCalls reports whether an established connection can accept another call: it is not
// full, and the peer is not draining it.
func (pc *peerConn) takesCalls() bool {
	return pc.isReady() && pc.err == nil && pc.conn.Err() == nil && pc.conn.Available() > 0
}

// broken reports whether a connection is unusable. A full connection also has no streams
// available, but has calls in flight.
func (pc *peerConn) broken() bool {
	if !pc.isReady() {
		return false
	}
	if pc.err != nil || pc.conn.Err() != nil {
		return true
	}
	return pc.conn.Available() == 0 && pc.conn.InFlight() == 0
}
