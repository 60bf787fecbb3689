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

	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
)

// A leader stamps what it decides, and stamps never fall: an honest leader with
// a fast clock would make rows expire and signed requests look late, long after
// its clock was set right. So it decides only while its clock agrees with the
// other voters'. Otherwise it transfers leadership to a voter whose clock does. If there is
// none, it stays the leader, because an election would not help.

const (
	clockCheck    = 15 * time.Second // between two comparisons
	clockRetry    = time.Second      // while no other voter answers
	clockQuestion = 2 * time.Second  // for an answer
	clockStale    = 3 * clockCheck   // a comparison counts for so long
	clockJump     = 5 * time.Second  // of the wall clock against the monotonic one
)

// clockState is what the last comparison said.
type clockState struct {
	known  bool          // another voter answered
	offset time.Duration // the others' clock less this one's
	at     time.Time     // when, by this host's clock

	// If offset is too large, one of these is set.
	successor    fleet.NodeID // a voter that agrees with another
	disagreement error
}

// err is nil while this host, whose clock says now, may stamp. A comparison
// counts only while the clock runs on as it did: one that was set since must be
// compared again before anything is stamped.
func (s *clockState) err(now time.Time) error {
	switch {
	case s == nil || !s.known || s.jumped(now):
		return fleet.Errorf(fleet.Unavailable, "the leader has not compared its clock with another voter's yet")
	case s.disagreement != nil:
		return s.disagreement
	case s.offset.Abs() > entry.Skew:
		return fleet.Errorf(fleet.Unavailable, "the leader's clock differs from the other voters' by %s: it cannot commit changes", s.offset.Abs().Round(time.Second)).
			WithHint("set the clocks on the voters: chronyc makestep, or timedatectl set-ntp true")
	}
	return nil
}

func (s *clockState) jumped(now time.Time) bool {
	age := now.Sub(s.at) // monotonic
	wall := now.Round(0).Sub(s.at.Round(0))
	return age < 0 || age > clockStale || (wall-age).Abs() > clockJump
}

// watchClock compares while this host leads.
func (c *Checker) watchClock(ctx context.Context) {
	for {
		s := c.compareClocks(ctx)
		wait := clockCheck
		if s.known || c.clock.Load() == nil {
			before := c.clock.Swap(&s)
			if s.known && s.offset.Abs() > entry.Skew && (before == nil || before.offset.Abs() <= entry.Skew) {
				c.host.Log("crosscheck").Error("the leader's clock differs from the other voters'", "offset", s.offset.String())
			}
		}
		if !s.known {
			wait = clockRetry
		} else if s.successor != "" {
			if err := c.host.Quorum().TransferTo(ctx, s.successor); err != nil {
				c.host.Log("crosscheck").Debug("cannot transfer leadership", "peer", s.successor, "err", err)
			}
		} else if s.disagreement != nil {
			wait = clockRetry // work resumes as soon as a clock is set
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		case <-c.doubt:
		}
	}
}

// MayStamp is nil while this host's clock may stamp what the quorum decides.
func (c *Checker) MayStamp() error {
	if len(c.host.Trust().Voters) == 1 {
		return nil // nobody to compare with
	}
	err := c.clock.Load().err(c.host.Now())
	if err != nil {
		select {
		case c.doubt <- struct{}{}: // compare now
		default:
		}
	}
	return err
}

// compareClocks asks every other voter for its time and takes the answer that
// lies nearest to this host's: an honest leader does not step down because one
// other clock is wrong.
func (c *Checker) compareClocks(ctx context.Context) clockState {
	ctx, cancel := context.WithTimeout(ctx, clockQuestion)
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
			middle := sent.Add(c.host.Now().Sub(sent) / 2)
			mu.Lock()
			defer mu.Unlock()
			offsets[v.Node] = time.Unix(0, resp.Time).Sub(middle.Round(0))
		})
	}
	wg.Wait()
	if len(offsets) == 0 {
		return clockState{}
	}
	nearest := slices.MinFunc(slices.Collect(maps.Values(offsets)), func(a, b time.Duration) int { return cmp.Compare(a.Abs(), b.Abs()) })
	s := clockState{known: true, offset: nearest, at: c.host.Now()}
	if nearest.Abs() <= entry.Skew {
		return s
	}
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

// observeClocks compares on every quorum host, for its warnings.
func (c *Checker) observeClocks(ctx context.Context) {
	for wait := clockCheck; sleep.For(ctx, wait); {
		s := c.compareClocks(ctx)
		c.observed.Store(&s)
		if wait = clockCheck; s.disagreement != nil {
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

// clockWarnings says that this voter's clock is off, or
// that it is right and the fleet's time is ahead.
func (c *Checker) clockWarnings() []fleet.Warning {
	if err := c.Disagreement(); err != nil {
		return []fleet.Warning{warning.ClocksDisagree.With(err, fleet.HintOf(err))}
	}
	if s := c.observed.Load(); s != nil && s.successor != "" {
		return []fleet.Warning{warning.VoterClockOff.With(c.host.Name(), fleet.OffsetText(-s.offset))}
	}
	if ahead := c.host.Ahead(); ahead > enrol.ClockWarning {
		far := ahead.Round(time.Second).String()
		if days := int(ahead.Hours() / 24); days > 1 {
			far = fmt.Sprintf("%d days", days)
		}
		return []fleet.Warning{warning.TimeAhead.With(far, c.host.Name())}
	}
	return nil
}
