package raftmember

import (
	"sync"
	"time"
)

// Fleet time is the later of the local clock and the last log timestamp plus the time elapsed
// since. Hosts and operators get it from k voters, so entries written while a clock was ahead
// do not lock anyone out once the clock is corrected. Certificates, backup times and host
// liveness use only the local clock.

// Stamp returns the current fleet time according to this quorum member.
func (m *Member) Stamp() time.Time {
	own := m.cfg.Now()
	projected := m.Clock.Advance(time.Unix(0, m.Store().LastStamp()))
	if projected.After(own) {
		return projected
	}
	return own
}

// Ahead returns how far fleet time is ahead of this host's clock.
func (m *Member) Ahead() time.Duration { return m.AheadOfClock(m.Stamp()) }

// AheadOfClock returns how far stamp is ahead of this host's clock, or 0.
func (m *Member) AheadOfClock(stamp time.Time) time.Duration {
	// Round(0) strips the monotonic readings, so that wall times are compared.
	return max(0, stamp.Round(0).Sub(m.cfg.Now().Round(0)))
}

// LogClock holds the last log timestamp and when it was observed.
type LogClock struct {
	mu    sync.Mutex // guards the fields below
	stamp time.Time
	seen  time.Time // used only for monotonic durations, since the wall clock can jump
}

// Advance returns the time by the log: the latest timestamp, which may be lastStamp, plus the
// time elapsed since it was observed.
func (c *LogClock) Advance(lastStamp time.Time) time.Time {
	monotonic := time.Now()

	c.mu.Lock()
	defer c.mu.Unlock()

	projected := c.stamp.Add(monotonic.Sub(c.seen))
	if lastStamp.After(projected) {
		c.stamp = lastStamp
		c.seen = monotonic
		projected = lastStamp
	}
	return projected
}
