package crosscheck

import (
	"time"

	"fleet/node/fleet"
)

// Every member asks every voter for its time regularly, and so also knows how long one has been
// unreachable. Heartbeats do not show that: a voter can keep sending them while nobody can call it.

// contact is a member's recent history with one voter, in monotonic time.
type contact struct {
	answered time.Time // the last answer
	returned time.Time // the first answer after a gap
}

// contactGap is the time between two answers above which the voter has missed a comparison.
const contactGap = clockCheck * 3 / 2

func (c *Checker) contactWith(voter fleet.NodeID) contact {
	stored, _ := c.contacts.Load(voter)
	if last, ok := stored.(contact); ok {
		return last
	}
	return contact{answered: c.started, returned: c.started}
}

func (c *Checker) noteAnswer(voter fleet.NodeID) {
	last, now := c.contactWith(voter), time.Now()
	if now.Sub(last.answered) > contactGap {
		last.returned = now
	}
	last.answered = now
	c.contacts.Store(voter, last)
}

// Absence returns how long ago a voter last answered this member, and whether it was away, or this
// member was, within the last minute.
func (c *Checker) Absence(voter fleet.NodeID) (sinceAnswer time.Duration, recent bool) {
	last := c.contactWith(voter)
	sinceAnswer = time.Since(last.answered)
	return sinceAnswer, sinceAnswer > contactGap || time.Since(last.returned) < time.Minute
}
