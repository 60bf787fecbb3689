package dispatch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/command/relay"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Lead must return when leadership is lost, even if the log is stalled, relayed reports are
// piling up and direct deliveries hang.
func TestLeadershipIsLostWhileHostsAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newForest(t, 400)
		stuck := make(chan struct{}, 100)
		stop := f.lead(func(cfg *Config) {
			// Every tenth host needs a direct delivery, which hangs.
			cfg.Tree.Fit = func() func(fleet.NodeID) bool {
				return func(id fleet.NodeID) bool { return f.world.hosts[id]%10 != 0 }
			}
			cfg.Deliver = func(ctx context.Context, _ fleet.NodeID, _ *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			}

			// The first release is never committed.
			decide := cfg.Propose
			cfg.Propose = func(ctx context.Context, body entry.Body) (raftfsm.Answer, error) {
				if body.Kind() != entry.KindRelease {
					return decide(ctx, body)
				}
				stuck <- struct{}{}
				<-ctx.Done()
				return raftfsm.Answer{}, errors.New("no quorum")
			}
		})

		// Most hosts answer only after the log has stalled.
		for _, h := range f.hosts[40:] {
			h.setFaults(faults{slow: time.Second})
		}
		f.paced(1, "10", "100%")
		<-stuck
		time.Sleep(3 * time.Second)

		// The simulation fails with a deadlock if Lead does not return.
		f.shutDown(stop)
	})
}

// Relays are neither blamed nor excluded for faults that are not theirs.
func TestInnocentRelays(t *testing.T) {
	testcheck.Long(t)

	// This happens when the binary is upgraded or a connection reaches its maximum age.
	simulateForest(t, "every stream breaks while hosts work", 100, func(t *testing.T, f *forest) {
		f.takes = 5 * time.Second
		c := f.send(1)
		time.Sleep(2 * time.Second)

		for _, h := range f.hosts {
			h.mu.Lock()
			for _, end := range h.streams {
				end()
			}
			h.mu.Unlock()
			time.Sleep(10 * time.Millisecond)
		}

		f.finish(c, fleet.Success)
		f.wantNoBlame()
	})

	simulateForest(t, "hosts are busy when their turn comes", 100, func(t *testing.T, f *forest) {
		for _, h := range f.hosts {
			h.setFaults(faults{busy: time.Now().Add(10 * time.Second)})
		}

		f.finish(f.paced(1, "50", "100%"), fleet.Success)
		time.Sleep(5 * time.Second)
		f.wantNoBlame()
	})

	t.Run("marks are lost", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := newForest(t, 100)
			f.takes = 10 * time.Second
			stop := f.lead(func(cfg *Config) {
				decide, start := cfg.Propose, time.Now()
				cfg.Propose = func(ctx context.Context, body entry.Body) (raftfsm.Answer, error) {
					if r, ok := body.(*entry.Results); ok && r.Rows[0].State == fleet.InProgress && time.Since(start) < 5*time.Minute {
						return raftfsm.Answer{}, errors.New("no quorum")
					}
					return decide(ctx, body)
				}
			})

			f.finish(f.paced(1, "50", "100%"), fleet.Success)
			time.Sleep(5 * time.Second)

			f.wantNoBlame()
			f.shutDown(stop)
		})
	})

	t.Run("the leader's disk is slow", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := newForest(t, 100)
			f.detail, f.takes = []byte("detail"), 300*time.Millisecond // so that receipts come first
			stop := f.lead(func(cfg *Config) {
				cfg.Keep = func([][]byte) error {
					time.Sleep(300 * time.Millisecond)
					return nil
				}
			})

			f.finish(f.send(1), fleet.Success)
			time.Sleep(10 * time.Second)

			f.wantNoBlame()
			f.shutDown(stop)
		})
	})
}

// A relay whose connections opened too slowly is kept, because its replacement would start
// without connections too. One that misses hosts again is replaced.
func TestSlowConnections(t *testing.T) {
	simulateForest(t, "once", 100, func(t *testing.T, f *forest) {
		for _, h := range f.hosts {
			h.setFaults(faults{dials: 1500 * time.Millisecond})
		}

		f.finish(f.send(1), fleet.Success)
		_, first := f.sent()
		f.finish(f.send(2), fleet.Success)

		if _, both := f.sent(); first != 90 || both != first {
			t.Errorf("the leader delivered to %d hosts itself and then to %d, want 90 and 0", first, both-first)
		}
	})

	simulateForest(t, "always", 100, func(t *testing.T, f *forest) {
		c := f.send(1)
		bad := f.heads(c)[0]
		bad.setFaults(faults{evil: &evil{order: func(o *rpc.CarryOrder) { o.Ticket = nil }}})

		f.finish(c, fleet.Success)
		f.finish(f.send(2), fleet.Success)
		f.finish(f.send(3), fleet.Success)

		if got := bad.relay.Carried(); got != 2 {
			t.Errorf("the relay was given %d of 3 commands, want 2", got)
		}
	})
}

// A host that was not ready for its relay gets the command directly, and reports its result
// without waiting for the relay.
func TestNotReadyAtFirst(t *testing.T) {
	simulateForest(t, "", 100, func(t *testing.T, f *forest) {
		for _, h := range f.hosts {
			h.unready = h.n%7 == 0
		}

		took := f.finish(f.send(1), fleet.Success)

		wantWithin(t, took, time.Second)
	})
}

// A relay may honestly forward a leaf's invalid report, so the blame also names the leaf.
func TestEvilLeaf(t *testing.T) {
	simulateForest(t, "", 100, func(t *testing.T, f *forest) {
		c := f.send(1)
		heads := f.heads(c)
		var leaf *simHost
		for _, h := range f.hosts {
			if !slices.Contains(heads, h) {
				leaf = h
			}
		}

		leaf.setFaults(faults{evil: &evil{leaf: true, up: func(up *rpc.CarryUp) []*rpc.CarryUp {
			lie := *up
			lie.Said = slices.Clone(up.Said)
			for i := range lie.Said {
				lie.Said[i].Result = slices.Repeat([]byte{1}, 100)
			}
			return []*rpc.CarryUp{&lie}
		}}})

		f.finish(c, fleet.Success)
		time.Sleep(5 * time.Second)

		if len(f.blamed()) == 0 {
			t.Error("no relay was blamed, want the leaf's")
		}
		for _, b := range f.d.Blamed() {
			if !strings.Contains(b.Reason, string(leaf.id)) {
				t.Errorf("%s is blamed without mentioning %s: %s", b.Relay, leaf.id, b.Reason)
			}
		}
	})
}

// A host disconnects from a parent that sends messages without a voter's signature, and
// forwards none of them.
func TestEvilParent(t *testing.T) {
	simulateForest(t, "", 80, func(t *testing.T, f *forest) {
		f.takes = time.Hour
		c := f.send(1)
		time.Sleep(time.Second)
		signed, err := f.collect(t.Context(), c)
		testcheck.NoError(t, err)

		thief, root := key('A', 3), ticket.Root(c.Targets)
		for name, m := range map[string]*rpc.CarryDown{
			"nothing":              {},
			"noise":                {Ack: []byte("noise")},
			"a thief's cancel":     {Cancel: ticket.SignCancel(thief, ticket.CancelOf(c, root, fleetID, 0, nil))},
			"another command's":    {Cancel: ticket.SignCancel(key('Q', 0), ticket.CancelOf(f.other(c), root, fleetID, 0, nil))},
			"a thief's release":    {Release: ticket.SignRelease(thief, ticket.ReleaseOf(c, root, fleetID, 0, c.Created, []uint32{0, 1, 2}))},
			"a thief's word on it": {Ack: ticket.SignAck(thief, &ticket.Ack{Fleet: fleetID, Index: 1, Results: make([]ticket.ResultID, 1)})},
		} {
			// The parent repeats the message every second, and gives up after 100.
			order := f.orderForHosts1And2(c, signed)
			var heard atomic.Int64
			err := f.hosts[1].relay.Serve(t.Context(), identity.Peer{Node: "thief"}, order, func() (*rpc.CarryDown, error) {
				time.Sleep(time.Second)
				heard.Add(1)
				return m, nil
			}, func(*rpc.CarryUp) error {
				if heard.Load() > 100 {
					return errors.New("that will do")
				}
				return nil
			})

			if n := heard.Load(); n > 20 {
				t.Errorf("%s: the host read %d messages before it returned %v, want at most 20", name, n, err)
			}
		}

		f.wantCount(c, fleet.InProgress, 80)
	})
}

// A host cannot replay an order to make others relay it without limit.
func TestRepeatedOrders(t *testing.T) {
	simulateForest(t, "", 80, func(t *testing.T, f *forest) {
		c := f.send(1)
		f.finish(c, fleet.Success)
		signed, err := f.collect(t.Context(), c)
		testcheck.NoError(t, err)

		order := f.orderForHosts1And2(c, signed)
		hangUp := func() (*rpc.CarryDown, error) {
			time.Sleep(50 * time.Millisecond)
			return nil, io.EOF
		}
		discard := func(*rpc.CarryUp) error { return nil }

		served := 0
		for range 1000 {
			err := f.hosts[1].relay.Serve(t.Context(), identity.Peer{Node: "thief", Role: fleet.RoleAgent}, order, hangUp, discard)
			if err == nil {
				served++
			}
		}

		if served < 10 || served > 100 {
			t.Errorf("%d orders of 1000 were carried, want 10 to 100", served)
		}
	})
}

// other returns an uncommitted command with the same targets.
func (f *forest) other(c *fleet.Command) *fleet.Command {
	other := *c
	other.ID = planCommand(99)
	return &other
}

// orderForHosts1And2 returns a valid order that host 1 relays to host 2.
func (f *forest) orderForHosts1And2(c *fleet.Command, signed *ticket.Signed) *rpc.CarryOrder {
	items := relay.Flat([]rpc.CarryItem{f.item(c, 1), f.item(c, 2)})
	return &rpc.CarryOrder{Ticket: signed.Encode(), Document: []byte(document), Parameters: c.Parameters, Items: items}
}

// item returns host n's part of an order.
func (f *forest) item(c *fleet.Command, n int) rpc.CarryItem {
	index, _ := state.TargetIndex(c, f.hosts[n].id)
	return rpc.CarryItem{Node: f.hosts[n].id, Index: index, Path: ticket.Path(c.Targets, int(index))}
}

// Releases follow the same tree as their staged command, and respect the concurrency limit.
func TestTreeReleases(t *testing.T) {
	testcheck.Long(t)
	const hosts, limit = 200, 20

	// check finishes a command, and limits its duration and the releases that bypass the tree.
	check := func(t *testing.T, f *forest, c *fleet.Command, most time.Duration, direct int) {
		t.Helper()
		took := f.finish(c, fleet.Success)
		time.Sleep(5 * time.Second)

		f.mu.Lock()
		defer f.mu.Unlock()
		t.Logf("%s, %d releases sent directly, %d ran at once", took, f.released, f.peak)
		if f.peak > limit || f.peak < limit/2 {
			t.Errorf("%d ran at once, want %d to %d", f.peak, limit/2, limit)
		}
		wantWithin(t, took, most)
		if f.released > direct {
			t.Errorf("%d releases were sent directly, want %d at most", f.released, direct)
		}
	}

	simulateForest(t, "all is well", hosts, func(t *testing.T, f *forest) {
		f.takes = time.Second
		check(t, f, f.paced(1, fmt.Sprint(limit), "100%"), 20*time.Second, 0)
		f.wantNoBlame()
	})

	simulateForest(t, "a relay swallows releases", hosts, func(t *testing.T, f *forest) {
		f.takes = time.Second
		c := f.paced(1, fmt.Sprint(limit), "100%")
		bad := f.heads(c)[0]
		bad.setFaults(faults{evil: &evil{drops: func(m *rpc.CarryDown) bool { return len(m.Release) > 0 }}})

		check(t, f, c, 30*time.Second, 20)
		f.wantBlamed(bad.id)
	})

	for _, silent := range []bool{false, true} {
		simulateForest(t, fmt.Sprintf("a relay dies between, silently %v", silent), hosts, func(t *testing.T, f *forest) {
			f.takes, f.blackhole = time.Second, silent
			c := f.paced(1, fmt.Sprint(limit), "100%")
			f.until("all wait", func() bool { return f.states(c)[fleet.Pending] == 0 })
			f.heads(c)[0].down()

			check(t, f, c, 30*time.Second, 30) // for its targets, plus retries for the relay itself
		})
	}

	simulateForest(t, "too many fail", hosts, func(t *testing.T, f *forest) {
		f.takes = time.Second
		for _, h := range f.hosts {
			h.setFaults(faults{ends: fleet.Failed})
		}

		c := f.paced(1, fmt.Sprint(limit), "5")
		f.until("it ends", f.ended(c))
		time.Sleep(5 * time.Second)

		waits := 0
		for _, h := range f.hosts {
			h.mu.Lock()
			waits += len(h.staged)
			h.mu.Unlock()
		}
		if waits > 0 {
			t.Errorf("%d hosts still wait for their turn, want 0", waits)
		}

		// Beyond MaxErrors, only the hosts that were running can fail.
		failed := f.states(c)[fleet.Failed]
		if failed > 5+limit {
			t.Errorf("%d hosts failed, want at most %d", failed, 5+limit)
		}
		f.wantCount(c, fleet.Terminated, hosts-failed)

		f.mu.Lock()
		defer f.mu.Unlock()
		if f.cancelled > 0 {
			t.Errorf("%d hosts were cancelled directly, want all cancels to use the tree", f.cancelled)
		}
	})

	t.Run("another leader", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := newForest(t, hosts)
			f.takes = time.Second
			stop := f.lead()
			c := f.paced(1, fmt.Sprint(limit), "100%")

			time.Sleep(1500 * time.Millisecond)
			stop()
			time.Sleep(time.Second)
			stop = f.lead()

			check(t, f, c, 25*time.Second, limit) // sent directly before the new tree is built
			f.shutDown(stop)
		})
	})
}

// Relays drop messages, hosts die and leaders change during a rollout. The concurrency limit
// holds, nothing runs twice, and all live hosts run.
func TestRateControlledTreeWithFaults(t *testing.T) {
	testcheck.Long(t)
	seeds := uint64(40)
	for seed := range seeds {
		synctest.Test(t, func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 7))
			const hosts = 80
			f := newForest(t, hosts)
			f.takes, f.blackhole = time.Duration(100+r.IntN(2000))*time.Millisecond, r.IntN(2) == 0
			limit := 1 + r.IntN(hosts/2)

			var mu sync.Mutex // guards r, once the hosts use it
			draw := func(n int) int {
				mu.Lock()
				defer mu.Unlock()
				return r.IntN(n)
			}
			chance := func(n int) bool { return draw(n) == 0 }

			stop := f.lead()
			c := f.paced(1, fmt.Sprint(limit), "100%")
			for _, h := range f.hosts {
				if chance(5) {
					h.setFaults(faults{evil: &evil{drops: func(*rpc.CarryDown) bool { return chance(2) }}})
				}
			}

			for range 3 {
				time.Sleep(time.Duration(draw(5000)) * time.Millisecond)
				if h := f.hosts[draw(hosts)]; chance(2) {
					h.down()
				}
				if chance(3) {
					stop()
					time.Sleep(time.Duration(draw(3000)) * time.Millisecond)
					stop = f.lead()
				}
			}

			f.finish(c, fleet.Success)
			f.mu.Lock()
			if f.peak > limit {
				t.Errorf("seed %d: %d ran at once, the limit is %d", seed, f.peak, limit)
			}
			f.mu.Unlock()
			f.shutDown(stop)
		})
		if t.Failed() {
			t.Fatalf("the first failure is with seed %d", seed)
		}
	}
}
