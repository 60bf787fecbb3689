package api

import (
	"context"
	"maps"
	"net"
	"slices"
	"time"

	"fleet/node/lib/sleep"
	"fleet/raftfsm/state"
)

// revokeGrace is how long an in-flight response may take after the caller's access is revoked,
// since callers can revoke themselves.
const revokeGrace = time.Second

// closeRevoked closes the connections of revoked or expired operators once this host has
// applied the change. New requests are already rejected by then; closing also ends streams and
// frees the connection slots.
func (s *Server) closeRevoked(ctx context.Context) {
	for {
		store, err := s.cfg.StateWriter.Read(ctx, true)
		if err != nil {
			return // a stale read fails only on shutdown
		}

		// Watch before checking the connections, so that no change in between is missed.
		operators := store.WatchOperators()
		leases := store.WatchLeases()
		roles := store.WatchRoles()
		abandoned := store.Abandoned()
		providers := store.WatchDefinitions()
		now := s.cfg.FleetTime().UnixNano()

		var ended []*authConn
		for _, c := range s.connections() {
			if s.mustClose(store, c) {
				ended = append(ended, c)
			}
		}
		if len(ended) > 0 {
			sleep.For(ctx, revokeGrace)
		}
		for _, c := range ended {
			s.cfg.Logger.Info("closed the connection of a revoked or expired operator",
				"operator", c.caller.Operator, "addr", c.RemoteAddr())
			c.abort()
		}

		next := time.NewTimer(untilNextExpiry(store, now))
		select {
		case <-ctx.Done():
			next.Stop()
			return
		case <-operators:
		case <-leases:
		case <-roles:
		case <-providers:
		case <-abandoned:
		case <-next.C:
		}
		next.Stop()
	}
}

// mustClose reports whether a connection has to end because its caller was revoked or has expired.
func (s *Server) mustClose(store *state.Store, c *authConn) bool {
	if _, err := s.principal(store, c.caller); err == nil {
		return false
	}
	if !store.Fleet().Genesis {
		return false // this host has no state yet, so it knows no operators
	}

	o, err := store.Principal(c.caller.Operator, c.caller.Key)
	if err != nil {
		return true
	}

	// The caller has expired. If this connection relays a login's session, leave it to the target
	// host to end that session, because a later login may have renewed it.
	loginSession := o.Login != nil && c.relays.Load()
	return !loginSession || store.Withdrawn(c.caller.Key)
}

// untilNextExpiry returns the time until the next operator or lease expires, at most a day.
func untilNextExpiry(store *state.Store, now int64) time.Duration {
	wait := 24 * time.Hour
	consider := func(until int64) {
		if until > now {
			wait = min(wait, time.Duration(until-now))
		}
	}

	for _, o := range store.Operators() {
		consider(o.Until)
	}
	for _, l := range store.Leases() {
		consider(l.Until)
	}
	return wait
}

// connections returns the authenticated connections.
func (s *Server) connections() []*authConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.open))
}

func (s *Server) untrack(c *authConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, c)
}

// abort closes a connection without notifying the client, which may not be reading.
func (c *authConn) abort() {
	if t, ok := c.Conn.(interface{ NetConn() net.Conn }); ok {
		_ = t.NetConn().Close() // the connection is being discarded
	}
	_ = c.Close() // releases the slot; the socket is already closed
}
