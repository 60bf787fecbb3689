package node

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
)

// The leader is lost before it has delivered a command, and the next one is elected after the
// delivery deadline. n4 is online throughout, and n5 returns after that deadline.
func TestDeliveryAfterALongElection(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 2)
		defer b.stopAll()
		c := b.client()
		defer c.Close()

		leader := b.awaitLeader("")
		followers := slices.DeleteFunc([]string{"n1", "n2", "n3"}, func(name string) bool { return name == leader })
		first, second := b.hosts[followers[0]], b.hosts[followers[1]]
		b.crash("n5")
		b.delayDeliveries(time.Second)

		id := b.mustSend(c)
		b.net.Isolate(b.hosts[leader])
		b.net.Cut(first, second)
		time.Sleep(70 * time.Second)
		b.start("n5")
		time.Sleep(20 * time.Second)

		b.net.Heal(first, second)
		b.awaitLeader(leader)
		b.net.HealAll()

		b.checkInvariants(id)
		if _, states := b.await(id); states["n4"] != fleet.Success {
			t.Errorf("the host that was online ended as %s", states["n4"])
		}
		if points := b.reached(id, "n5"); len(points) > 0 {
			t.Errorf("the host that was offline received the command: %v", points)
		}
	})
}

// delayDeliveries makes leaders wait before each direct delivery.
func (b *simulation) delayDeliveries(by time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.crashState.hook = func(_ string, p failpoint.Point, _ fleet.CommandID) {
		if p == failpoint.Dispatch {
			time.Sleep(by)
		}
	}
}
