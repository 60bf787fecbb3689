package sim

// This file has the hosts' clocks, and waits in virtual time.
//
// Each clock is virtual time plus a skew. Even an idle fleet sends heartbeats, so sleeping for hours
// is expensive. Tests set all clocks forward instead.

import (
	"time"

	"fleet/node/fleet"
)

// Day is 24 hours.
const Day = 24 * time.Hour

// Operator is the name of the operator's clock, for Clock and SetSkew.
const Operator = ""

// Clock returns the clock of a host, or of the Operator.
func (f *Fleet) Clock(name string) func() time.Time {
	return func() time.Time {
		f.mu.Lock()
		defer f.mu.Unlock()
		return time.Now().Add(f.skews[name])
	}
}

// Now reads the operator's clock.
func (f *Fleet) Now() time.Time { return f.Clock(Operator)() }

// SetSkew sets how far one clock is ahead of virtual time.
func (f *Fleet) SetSkew(name string, ahead time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.skews[name] = ahead
}

// AdvanceClocks sets all clocks forward, without simulating the time in between.
func (f *Fleet) AdvanceClocks(by time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name := range f.Hosts {
		f.skews[name] += by
	}
	f.skews[Operator] += by
}

// JumpTo advances all clocks until the operator's shows t.
func (f *Fleet) JumpTo(t time.Time) { f.AdvanceClocks(t.Sub(f.Now())) }

// SleepUntil lets the fleet run until the operator's clock shows t.
func (f *Fleet) SleepUntil(t time.Time) { time.Sleep(t.Sub(f.Now())) }

// Hour returns the time n hours after Midnight.
func (f *Fleet) Hour(n int) time.Time { return f.Midnight.Add(time.Duration(n) * time.Hour) }

// JumpBeforeHour jumps to shortly before Hour(n), leaving time for one heartbeat from every host.
func (f *Fleet) JumpBeforeHour(n int) { f.JumpTo(f.Hour(n).Add(-20 * time.Second)) }

// pollInterval is how often a wait checks its condition.
const pollInterval = 100 * time.Millisecond

// Await waits until a condition holds. want describes the condition, for the failure message.
func (f *Fleet) Await(limit time.Duration, want string, holds func() bool) {
	f.T.Helper()
	deadline := time.Now().Add(limit)
	for !holds() {
		if time.Now().After(deadline) {
			f.T.Fatalf("timed out after %s, want: %s", limit, want)
		}
		time.Sleep(pollInterval)
	}
}

// TimeOf converts a time in an API response.
func TimeOf(i fleet.Instant) time.Time { return time.Unix(0, i.Nanos()) }
