package node

import (
	"time"
)

// The fleet's time is the later of a clock and the last stamp, which runs on. So
// what was stamped while a clock was ahead locks nobody out when it is right
// again: hosts and operators take the time from k voters. Certificates, the times
// of backups and who was heard of lately go by clocks alone.

// Stamp is the fleet's time as this host of the quorum has it.
func (m *member) Stamp() time.Time {
	own, last, elapsed := m.n.cfg.Now(), time.Unix(0, m.fsm.Store().LastStamp()), time.Now()
	c := &m.time
	c.mu.Lock()
	defer c.mu.Unlock()
	runs := c.stamp.Add(elapsed.Sub(c.seen))
	if last.After(runs) {
		c.stamp, c.seen, runs = last, elapsed, last
	}
	if runs.After(own) {
		return runs
	}
	return own
}

// Ahead is how far the fleet's time is ahead of this host's clock.
func (m *member) Ahead() time.Duration { return m.aheadOfClock(m.Stamp()) }

func (m *member) aheadOfClock(stamp time.Time) time.Duration {
	return max(0, stamp.Round(0).Sub(m.n.cfg.Now().Round(0)))
}
