package dispatch

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

func TestLargeCommand(t *testing.T) {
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
		if f.peak <= minWindow+branch || f.peak > hosts/2+branch || direct != 0 || entries > hosts/10 {
			t.Errorf("%d hosts at once, %d direct deliveries, %d entries", f.peak, direct, entries)
		}
	})
	simulateForest(t, "a long command still runs everywhere at once", hosts, func(t *testing.T, f *forest) {
		f.takes = 2 * time.Second
		f.finish(f.send(1), fleet.Success)
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.peak != hosts {
			t.Errorf("%d hosts at once", f.peak)
		}
	})
	simulateForest(t, "no relay starts after a cancel", hosts, func(t *testing.T, f *forest) {
		f.takes = time.Minute
		c := f.send(1)
		time.Sleep(80 * time.Millisecond)
		f.world.cancel(c)
		f.finish(c, fleet.Cancelled)
		if n := carried(f); n == 0 || n > minWindow+branch {
			t.Errorf("%d hosts received the command", n)
		}
	})
}
