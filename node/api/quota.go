package api

import (
	"context"
	"fmt"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/quota"
	"fleet/node/trust/ops"
)

// operatorRate limits one operator's requests to one quorum member, so that a runaway script
// or a stolen key cannot lock out other operators.
var operatorRate = quota.Rate{PerSecond: 200, Burst: 400}

const (
	// maxOperators is the number of keys that the rate limiters track.
	maxOperators = 4096

	// One operator may hold 1/operatorConns of all connections.
	operatorConns = 2

	// Unauthenticated clients from one address may hold 1/unauthenticatedConns of all connections.
	unauthenticatedConns = 2
)

// leaseShare is how much of an operator's requests and connections their leases may use
// together. The rest stays free, so that the operator can always revoke a lease.
const leaseShare = 0.75

func leaseRate(r quota.Rate) quota.Rate {
	return quota.Rate{PerSecond: r.PerSecond * leaseShare, Burst: max(1, int(float64(r.Burst)*leaseShare))}
}

// checkRate returns an error if the caller has exceeded the rate limit.
func (s *Server) checkRate(who caller) error {
	now := time.Now() // monotonic time, not fleet time
	var wait time.Duration
	rate := s.cfg.OperatorRate

	// Check the leases' limit first, so that a throttled lease uses none of its parent's quota.
	if who.parent != "" {
		wait = s.leases.Take(who.quotaKey, now)
		rate = leaseRate(rate)
	}
	if wait == 0 {
		wait = s.quota.Take(who.quotaKey, now)
	}
	if wait == 0 {
		return nil
	}

	return fleet.CodeErrorf(fleet.Throttled, "ThrottlingException",
		"%s exceeded the limit of %g requests per second", who.limitHolder(), rate.PerSecond).
		WithHint("try again in a moment, or send fewer requests at once").RetryIn(wait)
}

// maxSlotWait is shorter than a client's timeout, so that the client learns why it waited.
const maxSlotWait = 15 * time.Second

// slotHolder is a caller, as an ops.Quota counts them. An operator's leases together are a
// separate caller, so that the operator does not wait behind a lease to revoke it.
type slotHolder struct {
	key    fleet.KeyID
	leases bool
}

func (c caller) slotHolder() slotHolder { return slotHolder{key: c.quotaKey, leases: c.parent != ""} }

func newQueues() map[ops.Quota]*quota.Queue[slotHolder] {
	queues := map[ops.Quota]*quota.Queue[slotHolder]{}
	for _, op := range ops.All {
		if queues[op.Quota] == nil {
			queues[op.Quota] = quota.NewQueue[slotHolder](op.Quota.Total, op.Quota.PerCaller)
		}
	}
	return queues
}

// awaitSlot waits until the operation's quota has room for the request, and sets c.releaseSlot.
// The limits on connections bound the number of waiting requests.
func (c *call) awaitSlot(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.slotWait)
	defer cancel()

	release, ok := c.queues[c.op.Quota].Acquire(ctx, c.caller.slotHolder())
	if !ok {
		return fleet.CodeErrorf(fleet.Throttled, "ThrottlingException",
			"%s did not start within %s: too many %s are running on this voter", c.op.Name, c.cfg.slotWait, c.op.Quota.Name).
			WithHint("send fewer requests at once, or use another voter with --connect").RetryIn(time.Second)
	}
	c.releaseSlot = sync.OnceFunc(release)
	return nil
}

// limitHolder names the caller in an error about a limit.
func (c caller) limitHolder() string {
	if c.person {
		return fmt.Sprintf("%s, together with their other logins,", c.operator)
	}
	if c.parent != "" {
		return fmt.Sprintf("lease %s, together with operator %s and their other leases,", c.operator, c.parent)
	}
	return "operator " + string(c.operator)
}

// admit registers a connection, or fails if its operator is at the connection limit. It checks
// and registers under one lock, because the operator may be opening other connections
// concurrently.
func (s *Server) admit(conn *authConn, who caller) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	held, people := 0, 0
	for c := range s.open {
		if c.caller.person {
			people++
		}
		if c.caller.quotaKey == who.quotaKey {
			held++
		}
	}

	limit := s.cfg.MaxConns / operatorConns
	if who.parent != "" {
		limit = int(float64(limit) * leaseShare)
	}
	if held >= max(1, limit) {
		return fleet.CodeErrorf(fleet.Throttled, "ThrottlingException",
			"%s has reached the limit of %d connections to this host", who.limitHolder(), held).
			WithHint("run fewer commands at once, or use another voter with --connect").RetryIn(time.Second)
	}

	// Leave room for an operator to connect and revoke the logins.
	loginLimit := max(1, int(float64(s.cfg.MaxConns)*leaseShare))
	if who.person && people >= loginLimit {
		return fleet.CodeErrorf(fleet.Throttled, "ThrottlingException",
			"logins have reached the limit of %d connections to this host", people).
			WithHint("use another voter with --connect").RetryIn(time.Second)
	}

	conn.caller = who
	s.open[conn] = struct{}{}
	return nil
}
