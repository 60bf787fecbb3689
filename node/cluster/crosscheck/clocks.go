package crosscheck

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
)

// The leader timestamps log entries, and timestamps never decrease. A leader with a fast clock
// would expire rows and signed requests prematurely, long after its clock was corrected. So it
// commits entries only while its clock agrees with the other voters'. Otherwise it transfers
// leadership to a voter whose clock does. If there is none, it stays the leader, because an
// election would not help.

const (
	clockCheck   = 15 * time.Second // interval between comparisons
	clockRetry   = time.Second      // interval while no other voter responds
	clockTimeout = 2 * time.Second  // RPC timeout
	clockStale   = 3 * clockCheck   // how long a comparison stays valid
	clockJump    = 5 * time.Second  // tolerated drift between the wall and monotonic clocks
)

// clockState is the result of a clock comparison.
type clockState struct {
	known  bool          // another voter answered
	offset time.Duration // the closest other voter's clock minus this host's
	at     time.Time     // local time of the comparison

	// If offset is too large, one of these is set.
	successor    fleet.NodeID // a voter whose clock agrees with another voter's
	disagreement error
}

// err returns nil if this host may timestamp entries at local time now. A clock jump
// invalidates the comparison, which must then be repeated first.
func (s *clockState) err(now time.Time) error {
	switch {
	case s == nil || !s.known || s.jumped(now):
		return fleet.Errorf(fleet.Unavailable, "the leader has not compared its clock with another voter's yet")
	case s.disagreement != nil:
		return s.disagreement
	case s.offset.Abs() > entry.Skew:
		return fleet.Errorf(fleet.Unavailable, "the leader's clock differs from the other voters' by %s: it cannot commit changes",
			s.offset.Abs().Round(time.Second)).
			WithHint("set the clocks on the voters: chronyc makestep, or timedatectl set-ntp true")
	}
	return nil
}

// skewed reports whether the comparison found no voter with this host's time. s may be nil.
func (s *clockState) skewed() bool { return s != nil && s.known && s.offset.Abs() > entry.Skew }

// jumped reports whether the comparison is too old, or the wall clock has been set since.
func (s *clockState) jumped(now time.Time) bool {
	age := now.Sub(s.at)                    // monotonic
	wall := now.Round(0).Sub(s.at.Round(0)) // Round(0) strips the monotonic reading
	return age < 0 || age > clockStale || (wall-age).Abs() > clockJump
}

// WatchClock periodically compares clocks while this host is the leader. Until the first comparison,
// a leader with other voters commits nothing.
func (c *Checker) WatchClock(ctx context.Context) {
	c.clock.Store(nil)
	for {
		s := c.compareClocks(ctx)

		// If no voter responded, the last comparison stays in effect until it is stale.
		if s.known || c.clock.Load() == nil {
			before := c.clock.Swap(&s)
			if s.skewed() && !before.skewed() {
				c.host.Log("crosscheck").Error("the leader's clock differs from the other voters'", "offset", s.offset.String())
			}
		}

		wait := clockCheck
		switch {
		case !s.known:
			wait = clockRetry
		case s.successor != "":
			if err := c.host.Quorum().TransferTo(ctx, s.successor); err != nil {
				c.host.Log("crosscheck").Debug("cannot transfer leadership", "peer", s.successor, "err", err)
			}
		case s.disagreement != nil:
			wait = clockRetry // so that work resumes as soon as a clock is corrected
		}

		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		case <-c.recheck:
		}
	}
}

// MayStamp returns nil if this host's clock can be trusted to timestamp log entries.
func (c *Checker) MayStamp() error {
	if len(c.host.Trust().Voters) == 1 {
		return nil // no other voter to compare with
	}

	err := c.clock.Load().err(c.host.Now())
	if err != nil {
		select {
		case c.recheck <- struct{}{}: // compare now
		default:
		}
	}
	return err
}

// fetchOffsets returns the clock of each other voter that responds, minus this host's.
func (c *Checker) fetchOffsets(ctx context.Context) map[fleet.NodeID]time.Duration {
	ctx, cancel := context.WithTimeout(ctx, clockTimeout)
	defer cancel()

	var mu sync.Mutex // guards offsets
	offsets := map[fleet.NodeID]time.Duration{}
	var wg sync.WaitGroup
	for _, v := range c.host.Trust().Voters {
		if v.Node == c.host.ID() {
			continue
		}
		wg.Go(func() {
			sent := c.host.Now()
			resp, err := rpc.MethodApplied.Call(ctx, c.host.QuorumRPC(), rpc.QuorumHost(v.Node), &rpc.Empty{})
			if err != nil {
				return
			}
			c.noteAnswer(v.Node)

			// Assume that the voter read its clock halfway through the call.
			middle := sent.Add(c.host.Now().Sub(sent) / 2)
			mu.Lock()
			defer mu.Unlock()
			offsets[v.Node] = time.Unix(0, resp.Time).Sub(middle.Round(0))
		})
	}
	wg.Wait()
	return offsets
}

// compareClocks fetches every other voter's time and uses the one closest to this host's, so
// that a single wrong clock elsewhere does not make the leader step down.
func (c *Checker) compareClocks(ctx context.Context) clockState {
	offsets := c.fetchOffsets(ctx)
	if len(offsets) == 0 {
		return clockState{}
	}

	byDistance := func(a, b time.Duration) int { return cmp.Compare(a.Abs(), b.Abs()) }
	nearest := slices.MinFunc(slices.Collect(maps.Values(offsets)), byDistance)
	s := clockState{known: true, offset: nearest, at: c.host.Now()}
	if nearest.Abs() <= entry.Skew {
		return s
	}

	// No voter agrees with this host. If two others agree, either of them can lead.
	var differences []string
	for id, offset := range offsets {
		for other := range offsets {
			if other != id && (offsets[other]-offset).Abs() <= entry.Skew {
				s.successor = id
				return s
			}
		}
		differences = append(differences, fmt.Sprintf("%s is %s %s", c.host.NameOf(id), fleet.OffsetText(offset), c.host.Name()))
	}

	slices.Sort(differences)
	s.disagreement = fleet.CodeErrorf(fleet.Unavailable, fleet.WarnClocksDisagree,
		"the voters' clocks disagree, so the fleet accepts no commands or changes: %s", strings.Join(differences, ", ")).
		WithHint(fleet.ClockRemedy + "; or take those voters out with fleet quorum remove or replace")
	return s
}

// observeClocks periodically compares clocks on every quorum member, to produce warnings.
func (c *Checker) observeClocks(ctx context.Context) {
	wait := clockCheck
	for sleep.For(ctx, wait) {
		s := c.compareClocks(ctx)
		c.observed.Store(&s)

		wait = clockCheck
		if s.disagreement != nil {
			wait = clockRetry
		}
	}
}

// Disagreement returns an error while no two reachable voters have the same time.
func (c *Checker) Disagreement() error {
	if s := c.observed.Load(); s != nil && c.host.Trust().HasVoter(c.host.ID()) {
		return s.disagreement
	}
	return nil
}

// clockWarnings reports clock skew between voters, or a fleet time that is ahead of this
// voter's clock.
func (c *Checker) clockWarnings() []fleet.Warning {
	if err := c.Disagreement(); err != nil {
		return []fleet.Warning{warning.ClocksDisagree.With(err, fleet.HintOf(err))}
	}
	if s := c.observed.Load(); s != nil && s.successor != "" {
		return []fleet.Warning{warning.VoterClockOff.With(c.host.Name(), fleet.OffsetText(-s.offset))}
	}

	if ahead := c.host.Ahead(); ahead > enrollment.ClockWarning {
		far := ahead.Round(time.Second).String()
		if days := int(ahead.Hours() / 24); days > 1 {
			far = fmt.Sprintf("%d days", days)
		}
		return []fleet.Warning{warning.TimeAhead.With(far, c.host.Name())}
	}
	return nil
}
