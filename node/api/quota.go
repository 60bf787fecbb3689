package api

// This file limits each caller's request rate, concurrent requests and connections.
//
// A lease is a temporary key that an operator, its parent, has issued. A login is the temporary key
// that a person gets through single sign-on. Creating such keys must not multiply a quota, so usage
// is counted by Caller.QuotaKey, which a lease shares with its parent, and a login with the
// person's other logins.

import (
	"context"
	"fmt"
	"sync"
	"time"

	"fleet/node/api/apicall"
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
func (s *Server) checkRate(who apicall.Caller) error {
	now := time.Now() // monotonic time, not fleet time

	// A lease must pass two limits: one for all leases of its parent, and the parent's own. Check
	// them in that order, so that a throttled lease uses none of its parent's quota. Take returns 0
	// if it allows the request.
	isLease := who.Parent != ""
	if isLease {
		if wait := s.leases.Take(who.QuotaKey, now); wait != 0 {
			return rateError(who, leaseRate(s.cfg.OperatorRate), wait)
		}
	}
	if wait := s.quota.Take(who.QuotaKey, now); wait != 0 {
		return rateError(who, s.cfg.OperatorRate, wait)
	}
	return nil
}

func rateError(who apicall.Caller, rate quota.Rate, wait time.Duration) error {
	return fleet.CodeErrorf(fleet.Throttled, "ThrottlingException",
		"%s exceeded the limit of %g requests per second", limitHolder(who), rate.PerSecond).
		WithHint("try again in a moment, or send fewer requests at once").RetryIn(wait)
}

// maxSlotWait is shorter than a client's timeout, so that the client learns why it waited.
const maxSlotWait = 15 * time.Second

// newQueues returns a queue for each limit on concurrent requests. Operations can share a limit.
func newQueues() map[ops.Quota]*quota.Queue[apicall.SlotHolder] {
	queues := map[ops.Quota]*quota.Queue[apicall.SlotHolder]{}
	for _, op := range ops.All {
		if queues[op.Quota] == nil {
			queues[op.Quota] = quota.NewQueue[apicall.SlotHolder](op.Quota.Total, op.Quota.PerCaller)
		}
	}
	return queues
}

// awaitSlot waits until the operation's quota has room for the request, and sets c.ReleaseSlot.
// The limits on connections bound the number of waiting requests.
func (s *Server) awaitSlot(ctx context.Context, c *apicall.Call) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.slotWait)
	defer cancel()

	release, ok := s.queues[c.Op.Quota].Acquire(ctx, c.Caller.SlotHolder())
	if !ok {
		return fleet.CodeErrorf(fleet.Throttled, "ThrottlingException",
			"%s did not start within %s: too many %s are running on this voter", c.Op.Name, s.cfg.slotWait, c.Op.Quota.Name).
			WithHint("send fewer requests at once, or use another voter with --connect").RetryIn(time.Second)
	}
	c.ReleaseSlot = sync.OnceFunc(release)
	return nil
}

// limitHolder names the caller in an error about a limit.
func limitHolder(c apicall.Caller) string {
	if c.Person {
		return fmt.Sprintf("%s, together with their other logins,", c.Operator)
	}
	if c.Parent != "" {
		return fmt.Sprintf("lease %s, together with operator %s and their other leases,", c.Operator, c.Parent)
	}
	return "operator " + string(c.Operator)
}

// admit registers a connection, or fails if its operator is at the connection limit. It checks
// and registers under one lock, because the operator may be opening other connections
// concurrently.
func (s *Server) admit(conn *authConn, who apicall.Caller) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	callerConns := 0 // connections that count against this caller's quota
	loginConns := 0  // connections of all logins
	for c := range s.open {
		if c.caller.Person {
			loginConns++
		}
		if c.caller.QuotaKey == who.QuotaKey {
			callerConns++
		}
	}

	callerLimit := s.cfg.MaxConns / operatorConns
	isLease := who.Parent != ""
	if isLease {
		callerLimit = int(float64(callerLimit) * leaseShare)
	}
	if callerConns >= max(1, callerLimit) {
		return fleet.CodeErrorf(fleet.Throttled, "ThrottlingException",
			"%s has reached the limit of %d connections to this host", limitHolder(who), callerConns).
			WithHint("run fewer commands at once, or use another voter with --connect").RetryIn(time.Second)
	}

	// Leave room for an operator to connect and revoke the logins.
	loginLimit := max(1, int(float64(s.cfg.MaxConns)*leaseShare))
	if who.Person && loginConns >= loginLimit {
		return fleet.CodeErrorf(fleet.Throttled, "ThrottlingException",
			"logins have reached the limit of %d connections to this host", loginConns).
			WithHint("use another voter with --connect").RetryIn(time.Second)
	}

	conn.caller = who
	s.open[conn] = struct{}{}
	return nil
}
