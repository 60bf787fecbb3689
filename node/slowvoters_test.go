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
		1: 150 * time.Millisecond,
		2: 300 * time.Millisecond,
		3: 450 * time.Millisecond,
		4: 600 * time.Millisecond,
		5: 750 * time.Millisecond,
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
		b := newDistantVoters(t, 1, 600*time.Millisecond)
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
