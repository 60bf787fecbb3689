package commands

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// TestTreeOfWholeNodes sends a command through relays over real TLS and HTTP/2, first to a
// healthy fleet and then with eight hosts down. Every host that is up must run it.
func TestTreeOfWholeNodes(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const hosts = 80
		f := sim.New(t, 1, hosts-1)
		defer f.StopAll()
		time.Sleep(time.Minute) // every host is in gossip and was dialed
		c := f.Client()
		defer c.Close()

		carried := func() (orders int64) {
			for _, n := range f.Nodes {
				orders += n.Commands.Carried()
			}
			return orders
		}
		send := func(dead int) {
			t.Helper()
			before := carried()
			id := f.Send(c)
			cmd, _ := f.AwaitCommand(id)

			if got := f.CheckInvariants(id); got[fleet.Success] != hosts-dead {
				t.Errorf("states %v, want %d successes", got, hosts-dead)
			}

			took := time.Duration(cmd.Ended - cmd.Created)
			t.Logf("%d orders, %s", carried()-before, took)
			if n := carried() - before; n < hosts/2 {
				t.Errorf("%d orders went through the tree, want at least %d", n, hosts/2)
			}
			if dead == 0 && took > 3*sim.RunTime {
				t.Errorf("the command took %s, want at most %s", took, 3*sim.RunTime)
			}
		}

		send(0)
		if blamed := f.Nodes["n1"].Voter().Delivery.Dispatcher.Blamed(); len(blamed) > 0 {
			t.Errorf("the leader blames %+v, want no relay blamed", blamed)
		}

		for i := range 8 {
			f.Crash(fmt.Sprintf("n%d", 10+i))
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
		f := sim.NewWith(t, 1, hosts, sim.Options{Direct: 3})
		defer f.StopAll()
		time.Sleep(time.Minute) // every host is in gossip and was dialed
		c := f.Client()
		defer c.Close()

		var mu sync.Mutex // guards relays
		relays := map[string]bool{}
		f.OnFailpoint(func(name string, p failpoint.Point, _ fleet.CommandID) {
			mu.Lock()
			defer mu.Unlock()
			if p == failpoint.Relay {
				relays[name] = true
			}
		})

		var names []string // all but the leader, which would be a relay too
		for name := range f.Hosts {
			if name != "n1" {
				names = append(names, name)
			}
		}
		id := f.SendPaced(c, "1", "100%", names...)
		f.Await(10*time.Minute, "all but the first wait", func() bool {
			cmd := f.Nodes["n1"].Voter().Store().Command(id)
			return cmd.Count(fleet.Pending) == 0
		})

		// Cut every host that is not a relay off from the leader.
		mu.Lock()
		cut := 0
		for name, h := range f.Hosts {
			if !relays[name] && name != "n1" {
				f.Net.Cut(f.Hosts["n1"], h)
				cut++
			}
		}
		mu.Unlock()
		if cut < hosts/2 {
			t.Fatalf("%d hosts are behind the relays %v, want at least %d", cut, relays, hosts/2)
		}

		cmd, states := f.AwaitCommand(id)
		for name, s := range states {
			if n := f.TimesRun(id, name); s != fleet.Success || n != 1 {
				t.Errorf("%s is %s and ran it %d times, want Success and once", name, s, n)
			}
		}
		if peak := f.PeakConcurrency(id); peak != 1 {
			t.Errorf("%d hosts ran at once, want 1", peak)
		}
		if took, limit := time.Duration(cmd.Ended-cmd.Created), (hosts+2)*sim.RunTime; took > limit {
			t.Errorf("%d hosts one after another took %s, want at most %s", hosts, took, limit)
		}

		f.Await(10*time.Minute, "the hosts know that their results are in the log", func() bool {
			for _, n := range f.Nodes {
				for _, e := range n.Commands.Journal.Entries() {
					if e.Acknowledged == 0 {
						return false
					}
				}
			}
			return true
		})
		if blamed := f.Nodes["n1"].Voter().Delivery.Dispatcher.Blamed(); len(blamed) > 0 {
			t.Errorf("the leader blames %+v, want no relay blamed", blamed)
		}
	})
}
