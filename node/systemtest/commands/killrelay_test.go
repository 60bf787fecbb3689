package commands

import (
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// relaySteps are the kill table's rows for relays: a relay is killed when it, or a host below
// it, reaches the failpoint.
var relaySteps = []step{
	{name: "S3", points: [2]failpoint.Point{failpoint.Relay, failpoint.Relayed}},
	{name: "S4", points: [2]failpoint.Point{failpoint.Arrived, failpoint.Arrived}},
	{name: "S5", points: [2]failpoint.Point{failpoint.Accept, failpoint.Accepted}},
	{name: "S6", points: [2]failpoint.Point{failpoint.Answer, failpoint.Answer}},
	{name: "S7", points: [2]failpoint.Point{failpoint.Start, failpoint.Started}},
	{name: "S8", points: [2]failpoint.Point{failpoint.Exec, failpoint.Runs}},
	{name: "S9", points: [2]failpoint.Point{failpoint.Exited, failpoint.Exited}},
	{name: "S10", points: [2]failpoint.Point{failpoint.Finish, failpoint.Finished}},
	{name: "S12", points: [2]failpoint.Point{failpoint.Forward, failpoint.Forward}},
	{name: "S13", points: [2]failpoint.Point{failpoint.Decide, failpoint.Decided}},
	{name: "S14", points: [2]failpoint.Point{failpoint.Acknowledge, failpoint.Known}},
}

// TestKillTableRelay kills a relay at each step of a command, FLEET_KILLS times (default 1).
// Every other host must run the command once, and the relay's outcome must match its journal.
func TestKillTableRelay(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	kills := killsPerCell(t, 1)
	seed := sim.Seed(t)

	var total tally
	for i, s := range relaySteps {
		t.Run(s.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := sim.NewWith(t, 3, 8, sim.Options{Direct: 3})
				k := &killer{Fleet: f, step: s, leader: true, rand: rand.New(rand.NewPCG(seed, uint64(i)))}
				defer k.StopAll()
				time.Sleep(time.Minute) // wait until the leader has probed every host

				for round := range kills {
					k.relayRound(round)
					if t.Failed() {
						t.Fatalf("round %d; to repeat the schedule: FLEET_SEED=%d", round, seed)
					}
				}
				t.Logf("%s", &k.tally)
				total.add(&k.tally)
			})
		})
	}

	t.Logf("in all: %s", &total)
}

// relayRound kills one non-voter relay, restarts it, and checks the outcome.
func (k *killer) relayRound(i int) {
	k.T.Helper()
	point, powerCut := k.step.points[i%2], k.rand.IntN(2) == 0
	k.awaitFitRelays()

	struck := k.killFirstRelayAt(point, powerCut)
	c := k.Client()
	defer c.Close()
	var id fleet.CommandID
	var victim string
	for try := 0; victim == ""; try++ {
		var err error
		id, err = k.TrySend(c)
		testcheck.NoError(k.T, err)
		select {
		case victim = <-struck:
		case <-time.After(3 * time.Minute):
			// The leader avoids a failed relay for a while, so all the relays it picks may be voters.
			k.CheckInvariants(id)
			if try == 20 {
				k.T.Fatalf("no non-voter relay reached %s in %d commands, want one", point, try+1)
			}
		}
	}
	k.finishKill(victim, powerCut)

	time.Sleep(time.Duration(k.rand.IntN(8000)) * time.Millisecond)
	k.Start(victim)
	k.AwaitReady(victim)

	k.verdict(id, victim, i, false)
}

// awaitFitRelays waits until the leader would use any host as a relay.
func (k *killer) awaitFitRelays() {
	leader := k.AwaitLeader()
	k.awaitTime()
	k.Await(10*time.Minute, "every host is fit to carry", func() bool {
		fit := k.Nodes[leader].Voter().Delivery.FitForTree()
		for _, n := range k.Nodes {
			if !fit(n.ID()) {
				return false
			}
		}
		return true
	})
}

// killFirstRelayAt arranges that the first non-voter that relays an order is killed at a
// failpoint. The channel receives its name.
func (k *killer) killFirstRelayAt(point failpoint.Point, powerCut bool) <-chan string {
	nodes := k.Running()
	voters := []string{"n1", "n2", "n3"}
	onRelay := k.step.name == "S3" || k.step.name == "S12" // in the other steps, any host may reach the failpoint
	struck := make(chan string, 1)
	relay := "" // the first non-voter that accepted an order

	k.OnFailpoint(func(name string, p failpoint.Point, _ fleet.CommandID) {
		relays := p == failpoint.Relay || p == failpoint.Relayed || p == failpoint.Forward
		k.mu.Lock()
		if relays && relay == "" && !slices.Contains(voters, name) {
			relay = name
		}
		victim := relay
		hit := p == point && victim != "" && (!onRelay || name == victim)
		if hit {
			relay, point = "-", "" // kill only once
		}
		k.mu.Unlock()
		if !hit {
			return
		}

		if err := k.TryKill(nodes[victim], victim, powerCut); err != nil {
			k.T.Error(err)
		}
		struck <- victim
	})
	return struck
}
