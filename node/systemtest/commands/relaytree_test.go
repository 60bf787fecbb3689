package node

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
)

// TestTreeOfWholeNodes sends a command through relays over real TLS and HTTP/2. Offline hosts
// must not be lost, and a host that only the relays cannot reach must still get it.
func TestTreeOfWholeNodes(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const hosts = 80
		b := newSimulation(t, 1, hosts-1)
		defer b.stopAll()
		time.Sleep(time.Minute) // every host is in gossip and was dialed
		c := b.client()
		defer c.Close()

		carried := func() (orders int64) {
			for _, n := range b.nodes {
				orders += n.commands.Carried()
			}
			return orders
		}
		send := func(dead int) {
			t.Helper()
			before := carried()
			id := b.mustSend(c)
			cmd, _ := b.await(id)
			if got := b.checkInvariants(id); got[fleet.Success] != hosts-dead {
				t.Errorf("states %v, want %d successes", got, hosts-dead)
			}
			took := time.Duration(cmd.Ended - cmd.Created)
			t.Logf("%d orders, %s", carried()-before, took)
			if n := carried() - before; n < hosts/2 {
				t.Errorf("%d orders through the tree", n)
			}
			if dead == 0 && took > 3*runTime {
				t.Errorf("it took %s", took)
			}
		}
		send(0)
		if blamed := b.nodes["n1"].voter.Load().Delivery.Dispatcher.Blamed(); len(blamed) > 0 {
			t.Errorf("blamed %+v", blamed)
		}
		for i := range 8 {
			b.crash(fmt.Sprintf("n%d", 10+i))
		}
		send(8)
	})
}

// TestPacedThroughRelays partitions waiting hosts from the leader, but not from their relays.
// Releases, results and acknowledgments must go through the relays, and only one host may run
// at a time.
func TestPacedThroughRelays(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const hosts = 9
		b := newSimulationWith(t, 1, hosts, simulationOptions{direct: 3})
		defer b.stopAll()
		time.Sleep(time.Minute) // every host is in gossip and was dialed
		c := b.client()
		defer c.Close()
		relays := map[string]bool{}
		b.onFailpoint(func(name string, p failpoint.Point, _ fleet.CommandID) {
			b.mu.Lock()
			defer b.mu.Unlock()
			if p == failpoint.Relay {
				relays[name] = true
			}
		})
		var names []string // all but the leader, which would be a relay too
		for name := range b.hosts {
			if name != "n1" {
				names = append(names, name)
			}
		}
		id := b.sendPaced(c, "1", "100%", names...)
		b.until("all but the first wait", func() bool {
			cmd := b.nodes["n1"].voter.Load().Store().Command(id)
			return cmd.Count(fleet.Pending) == 0
		})
		b.mu.Lock()
		cut := 0
		for name, h := range b.hosts {
			if !relays[name] && name != "n1" {
				b.net.Cut(b.hosts["n1"], h)
				cut++
			}
		}
		b.mu.Unlock()
		if cut < hosts/2 {
			t.Fatalf("only %d hosts are behind relays: %v", cut, relays)
		}
		cmd, states := b.await(id)
		for name, s := range states {
			if n := b.ran(id, name); s != fleet.Success || n != 1 {
				t.Errorf("%s: %s, it ran %d times", name, s, n)
			}
		}
		if peak := b.most(id); peak != 1 {
			t.Errorf("%d ran at once", peak)
		}
		if took := time.Duration(cmd.Ended - cmd.Created); took > (hosts+2)*runTime {
			t.Errorf("%d hosts one after another, %s each: it took %s", hosts, runTime, took)
		}
		b.until("the hosts know that their results are in the log", func() bool {
			for _, n := range b.nodes {
				for _, e := range n.commands.Journal.Entries() {
					if e.Acknowledged == 0 {
						return false
					}
				}
			}
			return true
		})
		if blamed := b.nodes["n1"].voter.Load().Delivery.Dispatcher.Blamed(); len(blamed) > 0 {
			t.Errorf("blamed %+v", blamed)
		}
	})
}
