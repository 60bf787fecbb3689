package rpc

// This file chooses how a quorum member (a Raft voter) reaches a host. There are three routes:
//
//   - Reverse: a connection that the host has opened to this member (reverse.go). It is marked as
//     "suspect" from when a call on it gets no response until the host is heard again.
//   - Dial: a connection from this member to the host, which a firewall may block.
//   - Relay: another member forwards the call over its own reverse connection (relay.go).
//
// Each route returns (answer, answered, err). If answered is true, the host has responded, so the
// result is final even if err is set. Otherwise err describes the route, and the next one is tried.

import (
	"context"
	"errors"
	"slices"
	"time"

	"fleet/node/fleet"
)

// hostCall is the state of one call as it tries the routes to a host.
type hostCall struct {
	client *Client
	ctx    context.Context
	to     Target
	method Method
	frame  []byte // the encoded request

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
	t := &hostCall{client: c, ctx: ctx, to: to, method: m, frame: frame}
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
func (c *hostCall) tryRoutes(history routeState) bool {
	if c.tryReverse(unlessSuspect) {
		return true
	}

	// If a dial is likely to hang, try the other voters first; they respond immediately if they
	// cannot reach the host either.
	dialLast := c.triedReverse || history.dialFailedRecently()
	if !dialLast && c.tryDial() {
		return true
	}
	if c.tryRelay(history.via) {
		return true
	}

	// A suspect connection was skipped above, but may still work.
	if c.tryReverse(evenIfSuspect) {
		return true
	}
	return dialLast && c.tryDial()
}

// record stores the outcome of one route and reports whether the host responded.
func (c *hostCall) record(answer []byte, answered bool, err error) bool {
	switch {
	case answered:
		c.answer, c.hostErr = answer, err
	case fleet.KindOf(err) == fleet.Unknown:
		c.errAfterSend = err
	default:
		c.errBeforeSend = err
	}
	return answered
}

func (c *hostCall) tryDial() bool {
	if c.ctx.Err() != nil {
		return false
	}
	answer, answered, err := c.client.callDirect(c.ctx, c.to, c.method, c.frame)
	return c.record(answer, answered, err)
}

// tryReverse tries the connection that the host opened, for half of the time
// that is left.
func (c *hostCall) tryReverse(allowSuspect bool) bool {
	if c.triedReverse || c.ctx.Err() != nil {
		return false
	}
	pc := c.client.acquireReverseConn(c.to.Node, allowSuspect)
	if pc == nil {
		return false
	}

	c.triedReverse = true
	ctx, cancel := partOfTime(c.ctx, 2)
	defer cancel()
	answer, answered, err := c.client.attempt(ctx, pc, c.method, c.frame)
	c.client.noteOutcome(c.ctx, pc, answered)
	if !answered {
		err = errNoResponse(c.to, c.method.Name, err)
	}
	return c.record(answer, answered, err)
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
func (c *hostCall) tryRelay(first fleet.NodeID) bool {
	if c.client.relays == nil || !relayable(c.method) {
		return false
	}

	relays := slices.Clone(c.client.relays())
	AskFirst(relays, first)
	for i, by := range relays {
		if c.ctx.Err() != nil || by == c.to.Node {
			continue
		}

		// Divide the time among the relays that are left, with one more share for the routes after them.
		relaysLeft := len(relays) - i
		ctx, cancel := partOfTime(c.ctx, relaysLeft+1)
		answer, answered, err := c.client.relayThrough(ctx, by, c.to.Node, c.method, c.frame)
		cancel()
		if answered {
			c.client.mu.Lock()
			c.client.updateRouteLocked(c.to.Node, func(w *routeState) { w.via = by })
			c.client.mu.Unlock()
			return c.record(answer, answered, err)
		}
		if fleet.KindOf(err) == fleet.Unknown {
			c.errAfterSend = err // other errors, such as a missing connection, are not worth reporting
		}
	}
	return false
}

// streamConn picks the connection for a stream. Streams are never relayed or retried on another route.
func (c *Client) streamConn(ctx context.Context, to Target) (*peerConn, error) {
	if to.Role == fleet.RoleAgent {
		// A suspect connection is still a better choice than a dial that is likely to fail.
		allowSuspect := c.routeTo(to.Node).dialFailedRecently()
		if pc := c.acquireReverseConn(to.Node, allowSuspect); pc != nil {
			return pc, nil
		}
	}
	pc, _, err := c.acquireConn(ctx, to)
	return pc, err
}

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

// dialFailedRecently reports whether the last dial failed within the redial period.
func (s routeState) dialFailedRecently() bool {
	return s.fails > 0 && time.Since(s.dialled) < redial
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
