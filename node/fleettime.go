package node

import (
	"time"
)

// Fleet time is the later of the local clock and the last log timestamp plus the time elapsed
// since. Hosts and operators get it from k voters, so entries written while a clock was ahead
// do not lock anyone out once the clock is corrected. Certificates, backup times and host
// liveness use only the local clock.

// Stamp returns the current fleet time according to this quorum member.
func (m *member) Stamp() time.Time {
	own := m.n.cfg.Now()
	lastStamp := time.Unix(0, m.fsm.Store().LastStamp())
	monotonic := time.Now()

	clock := &m.time
	clock.mu.Lock()
	defer clock.mu.Unlock()

	projected := clock.stamp.Add(monotonic.Sub(clock.seen))
	if lastStamp.After(projected) {
		clock.stamp = lastStamp
		clock.seen = monotonic
		projected = lastStamp
	}

	if projected.After(own) {
		return projected
	}
	return own
}

// Ahead returns how far fleet time is ahead of this host's clock.
func (m *member) Ahead() time.Duration { return m.aheadOfClock(m.Stamp()) }

func (m *member) aheadOfClock(stamp time.Time) time.Duration {
	// Round(0) strips the monotonic readings, so that wall times are compared.
	return max(0, stamp.Round(0).Sub(m.n.cfg.Now().Round(0)))
}
