package crosscheck

import (
	"time"

	"fleet/node/fleet"
)

// Every member asks every voter for its time regularly, and so also knows how long one has been
// unreachable. Heartbeats do not show that: a voter can keep sending them while nobody can call it.

func (c *Checker) noteAnswer(voter fleet.NodeID) { c.answered.Store(voter, time.Now()) }

// SinceAnswer returns how long ago a voter last answered this member, or else how long ago this
// member started.
func (c *Checker) SinceAnswer(voter fleet.NodeID) time.Duration {
	stored, _ := c.answered.Load(voter)
	if at, ok := stored.(time.Time); ok {
		return time.Since(at)
	}
	return time.Since(c.started)
}
