package dispatch

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/command/relay"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
)

// sharedCPU models hosts on one overloaded machine: their work waits in a single queue.
type sharedCPU struct {
	cost time.Duration // of one delivery or release; 0 means that there is no queue

	mu   sync.Mutex // guards free
	free time.Time  // when the queue is empty
}

// work waits for its turn, or until ctx is done.
func (c *sharedCPU) work(ctx context.Context) {
	if c.cost == 0 {
		return
	}
	c.mu.Lock()
	wait := max(0, time.Until(c.free)) + c.cost
	c.free = time.Now().Add(wait)
	c.mu.Unlock()
	pauseFor(ctx, wait)
}

// checkBatched checks that no host needed a call to or from the leader, and that rows shared entries.
func (f *forest) checkBatched(maxEntries int) {
	f.t.Helper()
	time.Sleep(15 * time.Second) // for hosts that missed their acknowledgement
	entries := len(f.proposals(entry.KindResults))

	f.mu.Lock()
	defer f.mu.Unlock()
	f.t.Logf("%d entries, %d heartbeats", entries, f.beats)
	if f.direct+f.released+f.reported > 0 {
		f.t.Errorf("%d deliveries, %d releases and %d results bypassed the relays", f.direct, f.released, f.reported)
	}
	if entries > maxEntries {
		f.t.Errorf("%d entries, want at most %d", entries, maxEntries)
	}
	if blamed := f.d.Blamed(); len(blamed) > 0 {
		f.t.Errorf("%d relays were blamed, the first because it %s", len(blamed), blamed[0].Reason)
	}
}

// Releases stay with the relays if all of them are slow.
func TestRelaysUnderLoad(t *testing.T) {
	testcheck.Long(t)
	const hosts = 625
	simulateForest(t, "slow releases", hosts, func(_ *testing.T, f *forest) {
		f.cpu.cost = 10 * time.Millisecond
		f.finish(f.paced(1, "60%", "100%"), fleet.Success)
		f.checkBatched(hosts / 2)
	})
}

// Hosts that wait for their turn send few heartbeats, and finished branches send none.
func TestWaitingHostsAreQuiet(t *testing.T) {
	const hosts, relays = 81, 9
	simulateForest(t, "", hosts, func(t *testing.T, f *forest) {
		f.takes = 5 * time.Second
		took := f.finish(f.paced(1, "10%", "100%"), fleet.Success)
		f.checkBatched(3 * hosts)

		f.mu.Lock()
		defer f.mu.Unlock()
		if most := relays * int(took/relay.Beat); f.beats > most {
			t.Errorf("%d heartbeats in %s, want at most %d", f.beats, took, most)
		}
	})
}

// newLateForest returns slow hosts, and a command for them that is about to need an extension. No
// leader has delivered it yet.
func newLateForest(t *testing.T) (*forest, *fleet.Command) {
	f := newForest(t, 625)
	f.cpu.cost = 35 * time.Millisecond
	c := f.send(1)
	time.Sleep(time.Minute - extendAhead - time.Second)
	return f, c
}

// leadToSuccess leads until a minute after c has succeeded on every host.
func (f *forest) leadToSuccess(c *fleet.Command, change func(*Config)) {
	stop := f.lead(change)
	defer stop()
	f.finish(c, fleet.Success)
	time.Sleep(time.Minute)
}

// Branches that start after an extension get the new ticket, without the hosts that are offline.
func TestRelaysAfterAnExtension(t *testing.T) {
	testcheck.Long(t)
	synctest.Test(t, func(t *testing.T) {
		f, c := newLateForest(t)
		unconnected := c.Targets[len(c.Targets)-1]
		connected := func(node fleet.NodeID) (time.Duration, bool) { return time.Hour, node != unconnected }

		f.leadToSuccess(c, func(cfg *Config) { cfg.Connected = connected })

		if len(f.tried) != 1 || !f.tried[unconnected] {
			t.Errorf("the leader delivered to %d hosts itself, want only the unconnected one", len(f.tried))
		}
	})
}

// The relays keep their branches if the extended ticket is signed only after the original cutoff.
func TestRelaysAfterASlowExtension(t *testing.T) {
	testcheck.Long(t)
	const signingTime = extendAhead/2 + time.Second // the cutoff is halfway to the deadline
	synctest.Test(t, func(t *testing.T) {
		f, c := newLateForest(t)

		f.leadToSuccess(c, func(cfg *Config) {
			cfg.Connected = func(fleet.NodeID) (time.Duration, bool) { return time.Hour, true }
			collect := cfg.Collect
			cfg.Collect = func(ctx context.Context, c *fleet.Command) (*ticket.Signed, error) {
				if c.ExtendedTo != 0 && !pauseFor(ctx, signingTime) {
					return nil, ctx.Err()
				}
				return collect(ctx, c)
			}
		})

		if len(f.tried) != 0 {
			t.Errorf("the leader delivered to %d hosts itself, want none", len(f.tried))
		}
	})
}
