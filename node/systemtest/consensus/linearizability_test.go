package consensus

import (
	"context"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/scripts/history"
)

// fault is one way to disrupt the quorum; heal undoes it.
type fault struct {
	name string
	do   func(h *faultInjector) (heal func())
}

var faults = []fault{
	{"the leader is killed", func(h *faultInjector) func() {
		leader := h.AwaitLeader()
		h.kill(leader)
		return func() { h.Start(leader) }
	}},
	{"the leader is isolated", func(h *faultInjector) func() {
		h.Net.Isolate(h.Hosts[h.AwaitLeader()])
		return h.Net.HealAll
	}},
	{"the leader is cut off from the voters, and not from the clients", func(h *faultInjector) func() {
		leader := h.AwaitLeader()
		h.Net.Partition(h.named([]string{leader}), h.named(h.others(leader)))
		return h.Net.HealAll
	}},
	{"the leader is not heard", func(h *faultInjector) func() {
		leader := h.AwaitLeader()
		for name := range h.Hosts {
			if name != leader {
				h.Net.CutOneWay(h.Hosts[leader], h.Hosts[name])
			}
		}
		return h.Net.HealAll
	}},
	{"the leader hears nobody", func(h *faultInjector) func() {
		leader := h.AwaitLeader()
		for name := range h.Hosts {
			if name != leader {
				h.Net.CutOneWay(h.Hosts[name], h.Hosts[leader])
			}
		}
		return h.Net.HealAll
	}},
	{"the leader is with a minority, and with the clients", func(h *faultInjector) func() {
		leader := h.AwaitLeader()
		names := h.others(leader)
		few, many := append([]string{leader}, names[:len(h.Hosts)/2-1]...), names[len(h.Hosts)/2-1:]
		h.Net.Partition(append(h.named(few), h.OperatorHost), h.named(many))
		return h.Net.HealAll
	}},
	{"two sides meet in one voter", func(h *faultInjector) func() {
		names := h.others("")
		half := len(names) / 2
		h.Net.Partition(h.named(names[:half]), h.named(names[half+1:])) // names[half] reaches both
		return h.Net.HealAll
	}},
	{"cables flap", func(h *faultInjector) func() {
		for range 10 {
			names := h.others("")
			h.Net.Isolate(h.Hosts[names[0]])
			time.Sleep(300 * time.Millisecond)
			h.Net.HealAll()
			time.Sleep(100 * time.Millisecond)
		}
		return func() {}
	}},
	{"a minority is killed", func(h *faultInjector) func() {
		dead := h.others("")[:(len(h.Hosts)-1)/2]
		for _, name := range dead {
			h.kill(name)
		}
		return func() {
			for _, name := range dead {
				h.Start(name)
			}
		}
	}},
	{"all are killed at once", func(h *faultInjector) func() {
		names := h.others("")
		for _, name := range names {
			h.kill(name)
		}
		return func() {
			h.rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
			for _, name := range names {
				h.Start(name)
				time.Sleep(time.Duration(h.rand.IntN(500)) * time.Millisecond)
			}
		}
	}},
	{"packets are lost", func(h *faultInjector) func() {
		h.Net.SetLoss(0.3)
		h.Net.SetLatency(time.Duration(h.rand.IntN(100)) * time.Millisecond)
		return func() {
			h.Net.SetLoss(0)
			h.Net.SetLatency(time.Millisecond)
		}
	}},
}

// faultInjector disrupts the quorum of a simulation.
type faultInjector struct {
	*sim.Fleet
	rand *rand.Rand
}

// others returns all voters but one, in random order.
func (h *faultInjector) others(but string) []string {
	var names []string
	for name := range h.Hosts {
		if name != but {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	h.rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names
}

func (h *faultInjector) named(names []string) []*memnet.Host {
	hosts := make([]*memnet.Host, len(names))
	for i, name := range names {
		hosts[i] = h.Hosts[name]
	}
	return hosts
}

// kill cuts a voter's power, so that it loses what it has not synced.
func (h *faultInjector) kill(name string) {
	testcheck.NoError(h.T, h.TryKill(h.Nodes[name], name, true))
	h.Reap(name)
}

// TestHistories injects faults while ten clients read and write. It checks that the history is
// linearizable, that each term has one leader, that the voters converge, and that commits
// resume soon after each fault. FLEET_FAULTS sets the number of faults (default: one of each
// kind), FLEET_VOTERS the number of voters, and FLEET_SEED the schedule.
func TestHistories(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	number := func(name string, otherwise int) int {
		v, err := strconv.Atoi(os.Getenv(name))
		if err != nil || v < 1 {
			return otherwise
		}
		return v
	}
	const clients, batch = 10, 20 // a fleet for each batch of faults
	total, voters, seed := number("FLEET_FAULTS", len(faults)), number("FLEET_VOTERS", 3), sim.Seed(t)

	began, slowest := time.Now(), time.Duration(0)
	var sum history.Verdict
	for done := 0; done < total; done += batch {
		var rec history.Recorder
		var virtual time.Duration
		synctest.Test(t, func(t *testing.T) {
			h := &faultInjector{Fleet: sim.New(t, voters, 0), rand: rand.New(rand.NewPCG(seed, uint64(done)))}
			defer h.StopAll()
			start := time.Now()
			slowest = max(slowest, h.injectFaults(&rec, clients, done, min(batch, total-done)))
			virtual = time.Since(start)
		})

		v := rec.Check(30 * time.Second)
		t.Logf("faults %d to %d of %d, in %s of virtual time: %s", done+1, min(done+batch, total), total, virtual.Round(time.Second), v)
		for _, key := range v.Illegal {
			t.Errorf("FLEET_SEED=%d: the history of %q is not linearizable:\n%s", seed, key, rec.Of(key))
		}
		if len(v.Undecided) > 0 {
			t.Errorf("the linearizability check timed out for %v, want a verdict for every key", v.Undecided)
		}

		sum.Operations += v.Operations
		sum.Unknown += v.Unknown
		sum.Keys += v.Keys
		if t.Failed() {
			break
		}
	}

	t.Logf("%d faults on %d voters, %d operations (%d of unknown outcome) by %d clients on %d keys: 0 illegal; "+
		"commits resumed within %s of each fault; %s of real time",
		total, voters, sum.Operations, sum.Unknown, clients, sum.Keys,
		slowest.Round(10*time.Millisecond), time.Since(began).Round(time.Second))
}

// injectFaults runs a number of faults, and returns the longest time from healing a fault to
// the next commit.
func (h *faultInjector) injectFaults(rec *history.Recorder, clients, from, number int) (slowest time.Duration) {
	t := h.T
	var voters []string
	for _, name := range h.others("") {
		voters = append(voters, h.Address(name))
	}
	open := func(addrs ...string) *client.Client {
		for {
			c, err := client.Open(t.Context(), h.Credential, client.Options{
				Dial: h.OperatorHost.DialContext, Addresses: addrs, Timeout: 5 * time.Second,
			})
			if err == nil {
				return c
			}
			time.Sleep(100 * time.Millisecond)
		}
	}

	// The host already has a name, so the history starts with a write of that name.
	keys := history.Keys{Node: h.Nodes["n1"].ID(), Labels: 16, Targets: 8}
	probe := open(voters...)
	defer probe.Close()
	first := rec.Process()
	first.Do(history.Op{Key: "name", Verb: history.Write, Value: "n1"}, func() history.Result {
		err := probe.Call(t.Context(), "RenameNode", fleet.RenameNodeRequest{InstanceId: string(keys.Node), Name: "n1"}, nil)
		return history.Result{Unknown: err != nil}
	})

	// Each client works through one voter.
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var work sync.WaitGroup
	var answered atomic.Int64
	for i := range clients {
		c, own := open(voters[i%len(voters)]), rand.New(rand.NewPCG(uint64(from), uint64(i)))
		work.Go(func() {
			defer c.Close()
			rec.Work(ctx, paced{c}, keys, own, &answered)
		})
	}

	// Watch for two leaders in one term.
	leaders := map[uint64]string{} // by term
	work.Go(func() {
		for ctx.Err() == nil {
			for name, n := range h.Running() {
				if m := n.Voter(); m != nil {
					if s := m.Member.Raft.Stats(); s.State == "Leader" {
						if other := leaders[s.Term]; other != "" && other != name {
							t.Errorf("%s and %s lead in term %d, want one leader", other, name, s.Term)
						}
						leaders[s.Term] = name
					}
				}
			}
			time.Sleep(50 * time.Millisecond)
		}
	})

	for i := range number {
		time.Sleep(time.Duration(h.rand.IntN(1000)) * time.Millisecond)
		f := faults[(from+i)%len(faults)]
		heal := f.do(h)
		time.Sleep(time.Duration(1000+h.rand.IntN(6000)) * time.Millisecond)
		heal()

		mended := time.Now()
		for {
			ctx, give := context.WithTimeout(t.Context(), time.Second)
			err := probe.Call(ctx, "PutTarget", fleet.PutTargetRequest{Name: "probe", NodeSet: "web1"}, nil)
			give()
			if err == nil {
				break
			}
			if time.Since(mended) > time.Minute {
				t.Fatalf("fault %d, %s: no commit within a minute after healing: %v", from+i+1, f.name, err)
			}
		}
		slowest = max(slowest, time.Since(mended))
		rec.Settle(t.Context(), probe, keys) // read now, before new writes can mask a lost one
	}

	time.Sleep(time.Second)
	stop()
	work.Wait()
	rec.Settle(t.Context(), probe, keys)

	hashes := map[string]string{}
	for name, n := range h.Nodes {
		if _, err := n.Voter().StateWriter.Read(t.Context(), false); err != nil {
			t.Errorf("the final read on %s returned %v, want success", name, err)
		}
		hashes[n.RaftMember().FSM.Hash().String()] = name
	}
	if len(hashes) != 1 {
		t.Errorf("the voters' final states have the hashes %v, want one hash", hashes)
	}
	if answered.Load() == 0 {
		t.Error("no operation completed, so the test checked nothing")
	}
	return slowest
}

// paced is a client that sleeps between operations. Operations take no virtual time, so the
// history would otherwise be infinite.
type paced struct{ *client.Client }

func (p paced) Call(ctx context.Context, operation string, req, resp any) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(time.Duration(5+rand.N(95)) * time.Millisecond):
	}
	return p.Client.Call(ctx, operation, req, resp)
}
