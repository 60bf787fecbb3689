package rpc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
)

// This file lets a quorum member call a host without dialing it: over the connection that the
// host opened (transport.Reverse), on which the member is the HTTP/2 client, or through
// another member that has such a connection.
//
// As in Nomad, a connection that the host opened is preferred to dialing. Calls do not wait
// for a handshake or for a firewall that silently drops packets, and a leader of thousands of
// hosts needs no second connection to each. The drawback is that the connection may be half
// open. So a call that gets no response within half of its timeout tries another route and
// marks the connection as suspect, after which other routes are tried first. Pings close a
// dead connection within 30 seconds. Duplicate calls are harmless; see the package comment.

// For the redial period after a failed dial, other routes are tried first. Route history is
// kept for at most maxRoutes hosts.
const (
	redial    = time.Minute
	maxRoutes = 16384
)

// routeState is the dial and relay history of one host.
type routeState struct {
	dialled time.Time    // time of the last dial; zero for never
	fails   int          // consecutive failed dials
	via     fleet.NodeID // the quorum member that last relayed a call; "" for none
}

func (w routeState) dialFails() bool {
	return w.fails > 0 && time.Since(w.dialled) < redial
}

// UseRelays sets the other quorum members through which to call hosts that this client cannot
// reach. It must be called before the first RPC.
func (c *Client) UseRelays(relays func() []fleet.NodeID) { c.relays = relays }

// ServeReverse accepts the connections that hosts open until ctx is done, and then closes l.
// peer identifies the host of a connection; a host's newest connection replaces its older one.
// Close closes the connections.
func (c *Client) ServeReverse(ctx context.Context, l net.Listener, peer func(net.Conn) (identity.Peer, bool)) error {
	return serveOpened(ctx, l, peer, c.adopt)
}

// serveOpened passes the connections that hosts open to adopt, and closes those that it declines.
func serveOpened(ctx context.Context, l net.Listener, peer func(net.Conn) (identity.Peer, bool), adopt func(net.Conn, identity.Peer) bool) error {
	stop := context.AfterFunc(ctx, func() { _ = l.Close() }) // unblocks Accept
	defer stop()
	for {
		conn, err := l.Accept()
		if err != nil {
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return nil
			}
			return fmt.Errorf("accept reverse connections: %w", err)
		}

		host, identified := peer(conn)
		if !identified || host.Role != fleet.RoleAgent {
			_ = conn.Close() // nothing was sent on it
			continue
		}
		if adopted := adopt(conn, host); !adopted {
			_ = conn.Close() // nothing was sent on it
		}
	}
}

// adopt registers a connection as the route to the host that opened it. It returns false if
// the client is closed.
func (c *Client) adopt(conn net.Conn, host identity.Peer) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return false
	}

	pc := &peerConn{target: Agent(host.Node), ready: make(chan struct{})}
	c.all[pc] = struct{}{}
	c.work.Go(func() { c.openReverse(pc, conn) })
	return true
}

// afterRunningCalls makes retireLocked close a connection only once its calls have finished.
const afterRunningCalls = false

// openReverse starts HTTP/2 on a connection that a host opened, and makes it the route to that host.
func (c *Client) openReverse(pc *peerConn, conn net.Conn) {
	ctx, cancel := context.WithTimeout(c.ctx, dialTimeout)
	defer cancel()
	client, err := startHTTP(ctx, c.back, conn)
	if err != nil {
		_ = conn.Close() // lets the peer see that setup failed
		c.finishReverseSetup(pc, nil, err)
		return
	}

	c.finishReverseSetup(pc, client, nil)
	c.watch(pc, client)
}

// startHTTP starts an HTTP/2 client on an open connection. transport is Client.back or backDuplex,
// which do not dial. They take the connection from the context, and ignore the address.
func startHTTP(ctx context.Context, transport *http.Transport, conn net.Conn) (*http.ClientConn, error) {
	return transport.NewClientConn(context.WithValue(ctx, connKey{}, conn), "http", "peer:1")
}

// finishReverseSetup records the result of starting HTTP/2. After a success, the connection
// replaces the host's previous one.
func (c *Client) finishReverseSetup(pc *peerConn, conn httpConn, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	pc.conn, pc.err = conn, err
	close(pc.ready)

	if err != nil {
		delete(c.all, pc)
	} else if c.ctx.Err() == nil {
		c.replaceReverseLocked(pc)
	}

	// Client.Close skips connections that are not ready, so it may have missed this one.
	clientClosed := c.ctx.Err() != nil
	c.closeIfDoneLocked(pc, clientClosed)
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
	case pc.suspect && !allowSuspect:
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
	pc.suspect = !answered
}

func (c *Client) routeTo(node fleet.NodeID) routeState {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.routes[node]
}

// updateRouteLocked updates a host's route history. If the table is full it evicts an
// arbitrary entry, which costs at most a dial.
func (c *Client) updateRouteLocked(node fleet.NodeID, change func(w *routeState)) {
	w, known := c.routes[node]
	if !known && len(c.routes) >= maxRoutes {
		for other := range c.routes {
			delete(c.routes, other)
			break
		}
	}
	change(&w)
	c.routes[node] = w
}

// noteDialLocked remembers whether a host could be dialled.
func (c *Client) noteDialLocked(to Target, err error) {
	if to.Role == fleet.RoleAgent {
		c.updateRouteLocked(to.Node, func(w *routeState) {
			w.dialled = time.Now()
			if err != nil {
				w.fails++
			} else {
				w.fails = 0
			}
		})
	}
}

// hostCall is the state of one call as it tries the routes to a host.
type hostCall struct {
	c     *Client
	ctx   context.Context
	to    Target
	m     Method
	frame []byte

	triedReverse bool // the connection that the host opened was tried

	// The host's response, once a route has worked.
	answer  []byte
	hostErr error

	// The last errors of the routes that did not work.
	errAfterSend  error // of kind fleet.Unknown: the host may have received the request
	errBeforeSend error
}

// callHost calls a host over any route that works. If all fail, it prefers the error of a route
// that sent the request, because the host may have executed it.
func (c *Client) callHost(ctx context.Context, to Target, m Method, frame []byte) ([]byte, error) {
	t := &hostCall{c: c, ctx: ctx, to: to, m: m, frame: frame}
	answered := t.tryRoutes(c.routeTo(to.Node))
	switch {
	case answered:
		return t.answer, t.hostErr
	case t.errAfterSend != nil:
		return nil, t.errAfterSend
	case t.errBeforeSend != nil:
		return nil, t.errBeforeSend
	}
	return nil, fleet.Errorf(fleet.Unavailable, "reach %s: %w", to, context.Cause(ctx))
}

// tryRoutes tries each route in turn, and reports whether the host responded on one.
func (t *hostCall) tryRoutes(known routeState) bool {
	if t.tryReverse(unlessSuspect) {
		return true
	}

	// If a dial is likely to hang, try the other voters first; they respond immediately if they
	// cannot reach the host either.
	dialLast := t.triedReverse || known.dialFails()
	if !dialLast && t.tryDial() {
		return true
	}
	if t.tryRelay(known.via) {
		return true
	}

	// A suspect connection was skipped above, but may still work.
	if t.tryReverse(evenIfSuspect) {
		return true
	}
	return dialLast && t.tryDial()
}

// record stores the outcome of one route and reports whether the host responded.
func (t *hostCall) record(answer []byte, answered bool, err error) bool {
	switch {
	case answered:
		t.answer, t.hostErr = answer, err
	case fleet.KindOf(err) == fleet.Unknown:
		t.errAfterSend = err
	default:
		t.errBeforeSend = err
	}
	return answered
}

func (t *hostCall) tryDial() bool {
	if t.ctx.Err() != nil {
		return false
	}
	return t.record(t.c.callDirect(t.ctx, t.to, t.m, t.frame))
}

// tryReverse tries the connection that the host opened, for half of the time
// that is left.
func (t *hostCall) tryReverse(allowSuspect bool) bool {
	if t.triedReverse || t.ctx.Err() != nil {
		return false
	}
	pc := t.c.acquireReverseConn(t.to.Node, allowSuspect)
	if pc == nil {
		return false
	}

	t.triedReverse = true
	ctx, cancel := partOfTime(t.ctx, 2)
	defer cancel()
	answer, answered, err := t.c.attempt(ctx, pc, t.m, t.frame)
	t.c.noteOutcome(t.ctx, pc, answered)
	if !answered {
		err = errNoResponse(t.to, t.m.Name, err)
	}
	return t.record(answer, answered, err)
}

// partOfTime returns a context with 1/n of ctx's remaining time.
func partOfTime(ctx context.Context, n int) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, time.Until(deadline)/time.Duration(n))
}

// tryRelay asks the other quorum members to call the host, starting with the one that last
// succeeded. A member with no connection to the host responds immediately.
func (t *hostCall) tryRelay(first fleet.NodeID) bool {
	if t.c.relays == nil || !relayable(t.m) {
		return false
	}

	relays := slices.Clone(t.c.relays())
	AskFirst(relays, first)
	for i, by := range relays {
		if t.ctx.Err() != nil || by == t.to.Node {
			continue
		}

		// Divide the time among the relays that are left, with one more share for the routes after them.
		relaysLeft := len(relays) - i
		ctx, cancel := partOfTime(t.ctx, relaysLeft+1)
		answer, answered, err := t.c.relayThrough(ctx, by, t.to.Node, t.m, t.frame)
		cancel()
		if answered {
			t.c.mu.Lock()
			t.c.updateRouteLocked(t.to.Node, func(w *routeState) { w.via = by })
			t.c.mu.Unlock()
			return t.record(answer, answered, err)
		}
		if fleet.KindOf(err) == fleet.Unknown {
			t.errAfterSend = err // other errors, such as a missing connection, are not worth reporting
		}
	}
	return false
}

// relayable reports whether a method can be relayed: it must be unary, restricted to quorum
// members, and not Relay itself.
func relayable(m Method) bool {
	if m.Stream || m.Name == MethodRelay.Name {
		return false
	}
	quorumOnly := len(m.Roles) == 1 && m.Roles[0] == fleet.RoleQuorum
	return quorumOnly && m.MaxRequest <= maxRelayed
}

// relayThrough asks the quorum member by to call node. answered means that node responded, even if
// with an error, so that no other route should be tried.
func (c *Client) relayThrough(ctx context.Context, by, node fleet.NodeID, m Method, frame []byte) (answer []byte, answered bool, err error) {
	req := &RelayRequest{Node: node, Method: m.Name, Body: frame[frameHeader:]}
	resp, err := MethodRelay.Call(ctx, c, QuorumHost(by), req)
	switch {
	case err != nil:
		return nil, false, err
	case !resp.Found:
		return nil, false, fleet.Errorf(fleet.Unavailable, "%s has no connection from %s", by, node)
	case resp.Error != nil:
		return nil, true, resp.Err()
	case len(resp.Body) > m.MaxResponse:
		return nil, true, fleet.Errorf(fleet.TooLarge, "response from %s: %d bytes exceed the limit of %d", node, len(resp.Body), m.MaxResponse)
	}

	if err := wire.Check(resp.Body); err != nil {
		return nil, true, fleet.Errorf(fleet.Invalid, "response from %s: %w", node, err)
	}
	return resp.Body, true, nil
}

// Relay calls a host on behalf of another quorum member, using only the host's reverse
// connection. The request is forwarded without decoding; the host validates it, and sees this
// member as the caller.
func (c *Client) Relay(ctx context.Context, req *RelayRequest) (*RelayResponse, error) {
	m, known := c.table[req.Method]
	if !known || !relayable(m) {
		return nil, fleet.Errorf(fleet.Denied, "method %.64q cannot be relayed to hosts", req.Method)
	}
	if len(req.Body) > m.MaxRequest {
		return nil, fleet.Errorf(fleet.TooLarge, "%s request has %d bytes, expected at most %d", m.Name, len(req.Body), m.MaxRequest)
	}

	pc := c.acquireReverseConn(req.Node, evenIfSuspect)
	if pc == nil {
		return &RelayResponse{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	body, answered, err := c.attempt(ctx, pc, m, frameBytes(req.Body))
	c.noteOutcome(ctx, pc, answered)
	switch {
	case !answered:
		return nil, errNoResponse(pc.target, m.Name, err)
	case err != nil:
		errBody := toBody(err)
		return &RelayResponse{Found: true, Error: &errBody}, nil
	}
	return &RelayResponse{Found: true, Body: body}, nil
}

// streamConn picks the connection for a stream. Streams are never relayed or retried on another route.
func (c *Client) streamConn(ctx context.Context, to Target) (*peerConn, error) {
	if to.Role == fleet.RoleAgent {
		allowSuspect := c.routeTo(to.Node).dialFails()
		if pc := c.acquireReverseConn(to.Node, allowSuspect); pc != nil {
			return pc, nil
		}
	}
	pc, _, err := c.acquireConn(ctx, to)
	return pc, err
}

// Reversed lists the hosts that keep a connection open to this one.
func (c *Client) Reversed() []fleet.NodeID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.reverse))
}

// Probe dials a host to test whether it accepts inbound connections.
func (c *Client) Probe(ctx context.Context, node fleet.NodeID) error {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	to := Target{Node: node, Role: fleet.RoleAgent}
	conn, err := c.dial(ctx, to.Node, to.Role)
	if err != nil && errors.Is(context.Cause(ctx), context.Canceled) {
		return err // a canceled probe is not a dial failure
	}

	c.mu.Lock()
	c.noteDialLocked(to, err)
	c.mu.Unlock()
	if err != nil {
		return err
	}
	return conn.Close()
}

// ResetDialState clears the dial history of a host when it is out of date, for example because
// the host was off.
func (c *Client) ResetDialState(node fleet.NodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.routes[node]; known {
		c.updateRouteLocked(node, func(w *routeState) { w.dialled, w.fails = time.Time{}, 0 })
	}
}

// Reach describes the routes from this client to a host.
type Reach struct {
	Reverse bool         // the host keeps a connection open to this one
	Since   time.Time    // when it opened that connection; zero if there is none
	Dialled time.Time    // time of the last dial; zero for never
	Fails   int          // consecutive failed dials
	Via     fleet.NodeID // the quorum member that last relayed a call
}

// Reach returns the known routes to a host.
func (c *Client) Reach(node fleet.NodeID) Reach {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := c.routes[node]
	reach := Reach{Dialled: w.dialled, Fails: w.fails, Via: w.via}
	if pc := c.reverse[node]; pc != nil {
		reach.Reverse = true
		reach.Since = pc.opened
	}
	return reach
}
