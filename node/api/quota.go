package api

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/quota"
)

// What one operator may ask of one quorum host. A program that went wild, or a
// stolen key, shall not keep the other operators out.
var operatorRate = quota.Rate{PerSecond: 200, Burst: 400}

const (
	// maxOperators is how many operators are told apart by their keys.
	maxOperators = 4096

	// operatorConns is the share of all connections that one operator may hold.
	operatorConns = 2

	// strangerConns is the share that those of one address may hold who have not
	// proved yet who they are.
	strangerConns = 2
)

// refuseOver is an error for an operator who asks too often.
func (s *Server) refuseOver(who caller) error {
	wait := s.quota.Take(who.key, time.Now()) // elapsed time, not the fleet's
	if wait == 0 {
		return nil
	}
	return fleet.CodeErrorf(fleet.Throttled, "ThrottlingException", "operator %s exceeded the limit of %g requests per second", who.operator, s.cfg.OperatorRate.PerSecond).
		WithHint("try again in a moment, or send fewer requests at once").RetryIn(wait)
}

// admit gives a connection its place among those of its operator, or an error if
// he holds his share. It does both at once: his next connection may be asking.
func (s *Server) admit(conn *provedConn, who caller) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	held := 0
	for c := range s.open {
		if c.caller.key == who.key {
			held++
		}
	}
	if most := max(1, s.cfg.MaxConns/operatorConns); held >= most {
		return fleet.CodeErrorf(fleet.Throttled, "ThrottlingException", "operator %s has reached the limit of %d connections to this host", who.operator, held).
			WithHint("run fewer commands at once, or use another voter with --connect").RetryIn(time.Second)
	}
	conn.caller = who
	s.open[conn] = struct{}{}
	return nil
}
