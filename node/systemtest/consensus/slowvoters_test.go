package node

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// newDistantVoters returns three voters with a round trip between any two of them.
func newDistantVoters(t *testing.T, multiplier int, roundTrip time.Duration) *simulation {
	setMultiplier := func(_ string, c *Config) { c.Timing.RaftMultiplier = multiplier }
	b := newSimulationWith(t, 3, 0, simulationOptions{config: setMultiplier})
	b.net.SetLatency(0)
	for _, host := range b.hosts {
		host.SetDistance(roundTrip / 4) // a round trip crosses the links of both voters twice
	}
	return b
}

// keepsLeader reports whether one voter leads for a whole minute.
func (b *simulation) keepsLeader() bool {
	leader := b.leader()
	for range 600 {
		time.Sleep(100 * time.Millisecond)
		if b.leader() != leader {
			return false
		}
	}
	return leader != ""
}

// The round trips are those of docs/reference/configuration.md. Three of them fit into the lease,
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
	b := newDistantVoters(t, multiplier, roundTrip)
	defer b.stopAll()
	if !b.keepsLeader() {
		t.Fatal("the first leader lost its leadership")
	}

	first := b.leader()
	b.crash(first)
	crashed := time.Now()
	b.awaitLeader(first)
	t.Logf("new leader after %s", time.Since(crashed))
	if !b.keepsLeader() {
		t.Fatal("the second leader lost its leadership")
	}

	b.start(first)
	b.ready(first)
	c := b.client()
	defer c.Close()
	if counts := b.checkInvariants(b.mustSend(c)); counts[fleet.Success] != 3 {
		t.Errorf("got %v, want three successes", counts)
	}
}

func TestDefaultTimingFailsOnASlowLink(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newDistantVoters(t, 1, 1200*time.Millisecond)
		defer b.stopAll()
		if b.keepsLeader() {
			t.Error("the leader survived a round trip that is longer than its lease")
		}
	})
}

// A slower election must not look like a lost quorum.
func TestRequestWaitsForASlowElection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newDistantVoters(t, 5, 4*time.Millisecond)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		time.Sleep(time.Second)

		b.crash(b.leader())
		b.mustSend(c)
	})
}

// Followers wait a second for the leader, so the leader must not give up on them sooner.
func TestLeaderSurvivesAShortStall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newDistantVoters(t, 1, 4*time.Millisecond)
		defer b.stopAll()
		time.Sleep(5 * time.Second)

		leader := b.hosts[b.leader()]
		leader.SetDistance(350 * time.Millisecond)
		time.AfterFunc(time.Second, func() { leader.SetDistance(time.Millisecond) })
		if !b.keepsLeader() {
			t.Error("responses that took 0.7 s caused an election")
		}
	})
}
