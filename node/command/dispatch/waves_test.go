package dispatch

import (
	"fmt"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
)

// The branches of a large command start in waves, so that their results do not overload the leader. The
// waves must not make a host miss its deadline, or limit how many hosts run a long command.
func TestLargeCommand(t *testing.T) {
	testcheck.Long(t)
	const hosts, branch = 625, 25
	carried := func(f *forest) (n int) {
		for _, h := range f.hosts {
			n += int(h.relay.Carried())
		}
		return n
	}

	simulateForest(t, "relays start in turn, and results share entries", hosts, func(t *testing.T, f *forest) {
		f.finish(f.send(1), fleet.Success)

		_, direct := f.sent()
		entries := len(f.proposals(entry.KindResults))
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.peak <= minWindow+branch || f.peak > hosts/2+branch {
			t.Errorf("%d hosts ran at once, want more than the first wave's %d and at most %d", f.peak, minWindow+branch, hosts/2+branch)
		}
		if direct != 0 {
			t.Errorf("got %d direct deliveries, want 0", direct)
		}
		if entries > hosts/10 {
			t.Errorf("got %d entries, want at most %d", entries, hosts/10)
		}
	})

	simulateForest(t, "the leader takes over from relays that fall behind", hosts, func(t *testing.T, f *forest) {
		f.cpu.cost = 35 * time.Millisecond // too slow to start every branch in half of the time
		f.finish(f.sendWith(1, func(r *entry.SendCommandV1) { r.TimeoutSeconds = entry.MinTimeoutSeconds }), fleet.Success)

		_, direct := f.sent()
		if direct < branch {
			t.Errorf("got %d direct deliveries, want at least one branch of %d", direct, branch)
		}
		if direct+carried(f) != hosts {
			t.Errorf("got %d direct and %d relayed deliveries, want %d in all", direct, carried(f), hosts)
		}
		f.wantNoBlame()
	})

	simulateForest(t, "a long command still runs everywhere at once", hosts, func(t *testing.T, f *forest) {
		f.takes = 2 * time.Second
		f.finish(f.send(1), fleet.Success)

		f.mu.Lock()
		defer f.mu.Unlock()
		if f.peak != hosts {
			t.Errorf("%d hosts ran at once, want all %d", f.peak, hosts)
		}
	})

	simulateForest(t, "no relay starts after a cancel", hosts, func(t *testing.T, f *forest) {
		f.takes = time.Minute
		c := f.send(1)
		time.Sleep(80 * time.Millisecond)
		f.world.cancel(c)
		f.finish(c, fleet.Cancelled)

		if n := carried(f); n == 0 || n > minWindow+branch {
			t.Errorf("%d hosts received the command, want only the first wave of 1 to %d", n, minWindow+branch)
		}
	})
}

// A command for most of the same hosts uses almost the same tree, so the relays can reuse their
// connections.
func TestRelaysStayWhenHostsAreLeftOut(t *testing.T) {
	var items []rpc.CarryItem
	for i := range uint32(900) {
		items = append(items, rpc.CarryItem{Node: fleet.NodeID(fmt.Sprint("host", i)), Index: i})
	}
	relays := func(items []rpc.CarryItem) map[fleet.NodeID]fleet.NodeID {
		of := map[fleet.NodeID]fleet.NodeID{}
		for _, branch := range Plan(time.Unix(0, 0), items, MaxDirect) {
			for _, item := range branch {
				of[item.Node] = branch[0].Node
			}
		}
		return of
	}

	before, after, moved := relays(items), relays(items[70:]), 0
	for host, relay := range after {
		if before[host] != relay {
			moved++
		}
	}

	if len(after) != 830 || moved > 20 {
		t.Errorf("%d of %d hosts have a new relay, want at most 20 of 830", moved, len(after))
	}
}
