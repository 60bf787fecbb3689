package rpc

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"slices"
	"time"

	"fleet/node/fleet"
)

// This file manages reverse connections, which let a quorum member (a Raft voter) call a host
// without dialing it. The host opens the connection (see duplex.go), but the member is the
// HTTP/2 client on it. routes.go chooses between such a connection, a dial and a relay.
//
// As in Nomad, a connection that the host opened is preferred to dialing. Calls do not wait
// for a handshake or for a firewall that silently drops packets, and a leader of thousands of
// hosts needs no second connection to each. The drawback is that the connection may be half
// open. So a call that gets no response within half of its timeout tries another route and
// marks the connection as suspect, after which other routes are tried first. Pings close a
// dead connection. Duplicate calls are harmless; see the package comment.

// afterRunningCalls makes retireLocked close a connection only once its calls have finished.
const afterRunningCalls = false

// startHTTP starts an HTTP/2 client on an open connection. transport is Client.back, which does not
// dial. It takes the connection from the context.
func startHTTP(ctx context.Context, transport *http.Transport, conn net.Conn) (*http.ClientConn, error) {
	const unusedAddress = "peer:1"
	ctx = context.WithValue(ctx, connKey{}, conn)
	return transport.NewClientConn(ctx, "http", unusedAddress)
}

// replaceReverseLocked makes a connection the route to the host that opened it.
func (c *Client) replaceReverseLocked(pc *peerConn) {
	if old := c.reverse[pc.target.Node]; old != nil {
		c.retireLocked(old, afterRunningCalls)
	}
	pc.opened = time.Now()
	c.reverse[pc.target.Node] = pc
}

// Values of the argument allowSuspect.
const (
	unlessSuspect = false
	evenIfSuspect = true
)

// acquireReverseConn acquires the connection that a host opened, or returns nil if there is none. A
// suspect connection is returned only if allowSuspect is set.
func (c *Client) acquireReverseConn(node fleet.NodeID, allowSuspect bool) *peerConn {
	c.mu.Lock()
	defer c.mu.Unlock()
	pc := c.reverse[node]
	switch {
	case pc == nil:
		return nil
	case pc.isSuspect() && !allowSuspect:
		return nil
	case pc.broken():
		c.retireLocked(pc, afterRunningCalls)
		return nil
	case !pc.takesCalls(): // temporary: the host reconnects, or a stream becomes free
		return nil
	}
	pc.calls++
	return pc
}

// noteOutcome marks a reverse connection as suspect if a call got no response, and clears the
// mark otherwise. Canceled calls are ignored, because a leader that steps down cancels all of
// its calls at once.
func (c *Client) noteOutcome(call context.Context, pc *peerConn, answered bool) {
	if !answered && errors.Is(call.Err(), context.Canceled) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	pc.unanswered = !answered
	pc.receivedBefore = pc.segmentsReceived()
}

// isSuspect reports whether a connection may be half open: a call got no response, and nothing has
// arrived since. A host that was only slow thus gets its route back. Otherwise an overload would
// leave the voter dialing thousands of hosts for every call. Client.mu must be held.
func (pc *peerConn) isSuspect() bool {
	return pc.unanswered && pc.segmentsReceived() == pc.receivedBefore
}

// segmentsReceived returns 0 for a dialed connection.
func (pc *peerConn) segmentsReceived() uint64 {
	if pc.duplex == nil {
		return 0
	}
	return pc.duplex.received.Load()
}

// Reversed lists the hosts that keep a connection open to this one.
func (c *Client) Reversed() []fleet.NodeID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.reverse))
}
