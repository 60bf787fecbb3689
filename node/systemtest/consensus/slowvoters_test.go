package consensus

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// newDistantVoters returns three voters with a round trip between any two of them.
func newDistantVoters(t *testing.T, multiplier int, roundTrip time.Duration) *sim.Fleet {
	setMultiplier := func(_ string, c *node.Config) { c.Timing.RaftMultiplier = multiplier }
	f := sim.NewWith(t, 3, 0, sim.Options{Configure: setMultiplier})
	f.Net.SetLatency(0)
	for _, host := range f.Hosts {
		host.SetDistance(roundTrip / 4) // a round trip crosses the links of both voters twice
	}
	return f
}

// keepsLeader reports whether one voter leads for a whole minute.
func keepsLeader(f *sim.Fleet) bool {
	leader := f.Leader()
	for range 600 {
		time.Sleep(100 * time.Millisecond)
		if f.Leader() != leader {
			return false
		}
	}
	return leader != ""
}

// The round trips are those of docs/reference/config.md. Three of them fit into the lease,
// because a new leader may have to open a connection before its first heartbeat.
func TestRaftMultiplier(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for multiplier, roundTrip := range map[int]time.Duration{
		1: 250 * time.Millisecond,
		2: 500 * time.Millisecond,
		3: 750 * time.Millisecond,
		4: time.Second,
		5: time.Second,
	} {
		t.Run(fmt.Sprint(multiplier), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { checkDistantVoters(t, multiplier, roundTrip) })
		})
	}
}

func checkDistantVoters(t *testing.T, multiplier int, roundTrip time.Duration) {
	f := newDistantVoters(t, multiplier, roundTrip)
	defer f.StopAll()
	if !keepsLeader(f) {
		t.Fatal("the first leader lost its leadership, want it to lead for a minute")
	}

	first := f.Leader()
	f.Crash(first)
	crashed := time.Now()
	f.AwaitLeaderOtherThan(first)
	t.Logf("new leader after %s", time.Since(crashed))
	if !keepsLeader(f) {
		t.Fatal("the second leader lost its leadership, want it to lead for a minute")
	}

	f.Start(first)
	f.AwaitReady(first)
	c := f.Client()
	defer c.Close()
	checkSuccesses(f, f.Send(c), 3, "after the first leader returned")
}

// Without a multiplier, a slow link costs the leader its lease. This shows that TestRaftMultiplier can fail.
func TestDefaultTimingFailsOnASlowLink(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newDistantVoters(t, 1, 1200*time.Millisecond)
		defer f.StopAll()
		if keepsLeader(f) {
			t.Error("the leader survived a round trip that is longer than its lease, want it to step down")
		}
	})
}

// A slower election must not look like a lost quorum.
func TestRequestWaitsForASlowElection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newDistantVoters(t, 5, 4*time.Millisecond)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		time.Sleep(time.Second)

		f.Crash(f.Leader())
		f.Send(c)
	})
}

// Followers wait a second for the leader, so the leader must not give up on them sooner.
func TestLeaderSurvivesAShortStall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newDistantVoters(t, 1, 4*time.Millisecond)
		defer f.StopAll()
		time.Sleep(5 * time.Second)

		leader := f.Hosts[f.Leader()]
		leader.SetDistance(350 * time.Millisecond)
		time.AfterFunc(time.Second, func() { leader.SetDistance(time.Millisecond) })
		if !keepsLeader(f) {
			t.Error("responses that took 0.7 s caused an election, want the leader to stay")
		}
	})
}
