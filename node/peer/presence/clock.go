package presence

import (
	"sort"
	"sync"
	"time"

	"fleet/node/fleet"
)

const (
	// MaxSpread is the largest difference between voters' times that still counts as agreement.
	MaxSpread = 60 * time.Second
	// MaxAge is how long a time sample stays valid, in monotonic time.
	MaxAge = 10 * time.Minute
	// maxRoundTrip limits how far a delayed response can shift the clock.
	maxRoundTrip = 10 * time.Second
)

// Clock is a host's estimate of fleet time. It uses only samples from voters in the latest
// trust.json, so a removed or replaced voter cannot shift it.
type Clock struct {
	now    func() time.Time
	voters func() (ids []fleet.NodeID, k int)

	mu      sync.Mutex // guards samples
	samples map[fleet.NodeID]timeSample
}

type timeSample struct {
	voterTime time.Time // the time that the voter reported
	at        time.Time // local time of receipt, with its monotonic reading
}

// NewClock returns a clock with no samples. voters returns the current voters and how many of
// them must agree.
func NewClock(now func() time.Time, voters func() ([]fleet.NodeID, int)) *Clock {
	return &Clock{now: now, voters: voters, samples: map[fleet.NodeID]timeSample{}}
}

// Heard records the time that a voter returned for a request sent at sent. A response that
// took longer than maxRoundTrip is dropped, because it may be stale.
func (c *Clock) Heard(voter fleet.NodeID, voterTime, sent time.Time) {
	at := c.now()
	if at.Sub(sent) > maxRoundTrip {
		return
	}

	ids, _ := c.voters()
	c.mu.Lock()
	defer c.mu.Unlock()
	known := make(map[fleet.NodeID]timeSample, len(ids))
	for _, id := range ids {
		if h, ok := c.samples[id]; ok {
			known[id] = h
		}
		if id == voter {
			known[id] = timeSample{voterTime: voterTime, at: at}
		}
	}
	c.samples = known
}

// FleetTime returns the time on which k voters agree within MaxSpread. It uses the latest of
// their times, so that clock error makes orders expire early rather than late. It returns
// false if fewer than k agreeing voters responded within MaxAge.
func (c *Clock) FleetTime() (time.Time, bool) { return c.fleetTime(MaxAge) }

// hasFreshSamples reports whether fleet time will stay available for at least MaxAge/2 without new samples.
func (c *Clock) hasFreshSamples() bool {
	_, ok := c.fleetTime(MaxAge / 2)
	return ok
}

func (c *Clock) fleetTime(maxAge time.Duration) (time.Time, bool) {
	ids, k := c.voters()
	now := c.now()

	var answers []time.Time
	c.mu.Lock()
	for _, id := range ids {
		h, ok := c.samples[id]
		if !ok {
			continue
		}
		age := now.Sub(h.at)                              // monotonic
		wall := now.Round(0).Sub(h.at.Round(0))           // by the wall clock
		if drift := wall - age; drift.Abs() > MaxSpread { // discard the sample after a suspend or a clock step
			continue
		}
		if age >= 0 && age <= maxAge {
			answers = append(answers, h.voterTime.Add(age))
		}
	}
	c.mu.Unlock()
	if k < 1 || len(answers) < k {
		return time.Time{}, false
	}

	// Find the latest k consecutive times that agree.
	sort.Slice(answers, func(i, j int) bool { return answers[i].Before(answers[j]) })
	for last := len(answers) - 1; last >= k-1; last-- {
		if answers[last].Sub(answers[last-k+1]) <= MaxSpread {
			return answers[last], true
		}
	}
	return time.Time{}, false
}

// Offset returns fleet time minus the local time, or false if fleet time is unknown.
func (c *Clock) Offset() (time.Duration, bool) {
	t, ok := c.FleetTime()
	if !ok {
		return 0, false
	}
	return t.Round(0).Sub(c.now().Round(0)), true
}
