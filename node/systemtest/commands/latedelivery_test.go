package commands

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// The leader is lost before it has delivered a command, and the next one is elected after the
// delivery deadline. n4 is online throughout, and n5 returns after that deadline.
func TestDeliveryAfterALongElection(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 2)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()

		leader := f.AwaitLeader()
		followers := slices.DeleteFunc([]string{"n1", "n2", "n3"}, func(name string) bool { return name == leader })
		first, second := f.Hosts[followers[0]], f.Hosts[followers[1]]
		f.Crash("n5")
		delayDeliveries(f, time.Second)

		id := f.Send(c)
		f.Net.Isolate(f.Hosts[leader])
		f.Net.Cut(first, second)
		time.Sleep(70 * time.Second)
		f.Start("n5")
		time.Sleep(20 * time.Second)

		f.Net.Heal(first, second)
		f.AwaitLeaderOtherThan(leader)
		f.Net.HealAll()

		f.CheckInvariants(id)
		if _, states := f.AwaitCommand(id); states["n4"] != fleet.Success {
			t.Errorf("the host that was online ended as %s, want Success", states["n4"])
		}
		if points := f.FailpointsReached(id, "n5"); len(points) > 0 {
			t.Errorf("the host that was offline reached %v, want no delivery", points)
		}
	})
}

// delayDeliveries makes leaders wait before each direct delivery.
func delayDeliveries(f *sim.Fleet, by time.Duration) {
	f.OnFailpoint(func(_ string, p failpoint.Point, _ fleet.CommandID) {
		if p == failpoint.Dispatch {
			time.Sleep(by)
		}
	})
}
