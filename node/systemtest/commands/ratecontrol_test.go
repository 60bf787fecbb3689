package node

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
	"fleet/node/ssm"
	"fleet/raftfsm/state"
)

// trackConcurrency counts the start of a command's process, and returns a function that counts
// its exit. The count covers all hosts, to check fleet-wide limits. b.mu must be held.
func (b *simulation) trackConcurrency(id fleet.CommandID) (end func()) {
	b.active[id]++
	b.peak[id] = max(b.peak[id], b.active[id])
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.active[id]--
	}
}

// sendPaced sends a rate-controlled command to the named hosts, or to all hosts by default.
func (b *simulation) sendPaced(c *client.Client, concurrency, errors string, names ...string) fleet.CommandID {
	b.t.Helper()
	ids := []string{"*"}
	if len(names) > 0 {
		ids = nil
		for _, name := range names {
			ids = append(ids, string(b.nodes[name].ID()))
		}
	}
	content, _, _ := document.Builtin("AWS-RunShellScript")
	var sent ssm.SendCommandResult
	if err := c.Call(b.t.Context(), "SendCommand", ssm.SendCommandRequest{
		DocumentName: "AWS-RunShellScript", DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
		Targets: []ssm.Target{{Key: "InstanceIds", Values: ids}}, Parameters: map[string][]string{"commands": {"true"}, "executionTimeout": {"60"}},
		MaxConcurrency: concurrency, MaxErrors: errors, TimeoutSeconds: 60,
	}, &sent); err != nil {
		b.t.Fatal(err)
	}
	return fleet.CommandID(sent.Command.CommandId)
}

// begun returns how many hosts started a command.
func (b *simulation) begun(id fleet.CommandID) (n int) {
	for name := range b.hosts {
		n += b.ran(id, name)
	}
	return n
}

func (b *simulation) most(id fleet.CommandID) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.peak[id]
}

// checkRateControl runs checkInvariants, and checks that at most limit hosts ran at once.
func (b *simulation) checkRateControl(id fleet.CommandID, limit int) map[fleet.InvocationState]int {
	b.t.Helper()
	counts := b.checkInvariants(id)
	if peak := b.most(id); peak > limit {
		b.t.Errorf("%s: %d hosts ran it at once, the limit is %d", id, peak, limit)
	}
	return counts
}

func TestPacedCommand(t *testing.T) {
	t.Parallel()
	inSimulation(t, 3, 4, func(t *testing.T, b *simulation, c *client.Client) {
		began := time.Now()
		id := b.sendPaced(c, "2", "100%")
		if counts := b.checkRateControl(id, 2); counts[fleet.Success] != 7 || b.most(id) != 2 {
			t.Errorf("%v, at most %d at once", counts, b.most(id))
		}
		if took := time.Since(began); took < 4*runTime || took > 6*runTime {
			t.Errorf("7 hosts, 2 at a time, %s each: it took %s", runTime, took)
		}
		id = b.sendPaced(c, "50", "0") // SSM's default limits
		if counts := b.checkRateControl(id, 7); counts[fleet.Success] != 7 {
			t.Errorf("%v", counts)
		}
	})
}

// TestPacedStops checks that once MaxErrors is exceeded, no more hosts start, running hosts
// continue, and waiting hosts are notified.
func TestPacedStops(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	inSimulation(t, 3, 4, func(t *testing.T, b *simulation, c *client.Client) {
		b.mu.Lock()
		for name := range b.hosts {
			b.fails[name] = true
		}
		b.mu.Unlock()
		id := b.sendPaced(c, "2", "1")
		counts := b.checkRateControl(id, 2)
		if failed := counts[fleet.Failed]; failed < 2 || failed > 3 || counts[fleet.Terminated] != 7-failed || b.begun(id) != failed {
			t.Errorf("%v, %d began", counts, b.begun(id))
		}
		b.until("no host waits any more", func() bool {
			for _, n := range b.nodes {
				if n.commands.Open() > 0 {
					return false
				}
			}
			return true
		})
		time.Sleep(10 * time.Minute)
		if n := b.begun(id); n != counts[fleet.Failed] {
			t.Errorf("%d began in the end", n)
		}
	})
}

// seeded returns a random source with a new seed, which it logs. Set FLEET_SEED to reuse one.
func seeded(t *testing.T) *rand.Rand {
	t.Helper()
	seed := rand.Uint64()
	if s := os.Getenv("FLEET_SEED"); s != "" {
		var err error
		if seed, err = strconv.ParseUint(s, 10, 64); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("FLEET_SEED=%d", seed)
	return rand.New(rand.NewPCG(seed, 1))
}

// TestPacedThroughLeaderChanges disrupts the leader after varying numbers of hosts have
// started. At most two may run at once, none may run twice, and all must finish.
func TestPacedThroughLeaderChanges(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	r := seeded(t)
	for _, tc := range leaderFaults() {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newSimulation(t, 3, 3)
				defer b.stopAll()
				steps := 6
				for begun := range steps {
					c := b.client()
					id := b.sendPaced(c, "2", "100%")
					b.until(fmt.Sprintf("%d began", begun), func() bool { return b.begun(id) >= begun })
					time.Sleep(time.Duration(r.IntN(1000)) * time.Millisecond)
					heal := tc.disturb(b, b.awaitLeader(""))
					time.Sleep(time.Duration(5+r.IntN(10)) * time.Second)
					heal()
					b.awaitLeader("")
					counts := b.checkRateControl(id, 2)
					t.Logf("after %d began: %v", begun, counts)
					if counts[fleet.Terminated] > 0 {
						t.Errorf("terminated without a limit of errors: %v", counts)
					}
					c.Close()
				}
			})
		})
	}
}

// TestPacedErrorsThroughLeaderChanges removes the leader after the first host fails. The next
// leader must not release any more hosts.
func TestPacedErrorsThroughLeaderChanges(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	r := seeded(t)
	inSimulation(t, 3, 3, func(t *testing.T, b *simulation, _ *client.Client) {
		b.mu.Lock()
		for name := range b.hosts {
			b.fails[name] = true
		}
		b.mu.Unlock()
		for round := range 4 {
			c := b.client()
			id := b.sendPaced(c, "1", "0")
			b.until("the first began", func() bool { return b.begun(id) >= 1 })
			time.Sleep(time.Duration(r.IntN(2500)) * time.Millisecond)
			leader := b.awaitLeader("")
			b.crash(leader)
			time.Sleep(20 * time.Second)
			b.start(leader)
			b.ready(leader)
			b.awaitLeader("")
			counts := b.checkRateControl(id, 1)
			if errors := counts[fleet.Failed] + counts[fleet.Interrupted]; errors != 1 || counts[fleet.Terminated] != 5 || b.begun(id) != 1 {
				t.Errorf("round %d: %v, %d began", round, counts, b.begun(id))
			}
			c.Close()
		}
	})
}

// TestPacedAgentDies kills an agent at each step after its release. After the restart, an
// unstarted command runs once and a started one does not run again. The host keeps its
// concurrency slot meanwhile.
func TestPacedAgentDies(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	inSimulation(t, 1, 3, func(t *testing.T, b *simulation, c *client.Client) {
		const victim = "n3"
		for _, tc := range []struct {
			at   failpoint.Point
			want fleet.InvocationState
			runs int
		}{
			{failpoint.Arrived, fleet.Success, 1},
			{failpoint.Accept, fleet.Success, 1},
			{failpoint.Accepted, fleet.Success, 1},
			{failpoint.Answer, fleet.Success, 1},
			{failpoint.Start, fleet.Success, 1}, // released, but the start is not journaled yet
			{failpoint.Started, fleet.Interrupted, 0},
			{failpoint.Exec, fleet.Interrupted, 0},
			{failpoint.Runs, fleet.Interrupted, 1},
			{failpoint.Exited, fleet.Interrupted, 1},
			{failpoint.Finish, fleet.Interrupted, 1},
			{failpoint.Finished, fleet.Success, 1},
			{failpoint.Send, fleet.Success, 1},
		} {
			struck := make(chan struct{}, 1)
			dying := b.nodes[victim]
			b.onFailpoint(func(name string, p failpoint.Point, _ fleet.CommandID) {
				if name != victim || p != tc.at {
					return
				}
				b.onFailpoint(nil)
				if err := b.killNow(dying, victim, false); err != nil {
					t.Error(err)
				}
				struck <- struct{}{}
			})
			id := b.sendPaced(c, "1", "100%")
			select {
			case <-struck:
			case <-time.After(time.Hour):
				t.Fatalf("%s was not reached", tc.at)
			}
			b.reap(victim)
			released := b.row(id, victim).Released != 0 || b.row(id, victim).State == fleet.Released
			before := b.begun(id)
			time.Sleep(20 * time.Second)
			if row := b.row(id, victim); released && !row.State.Final() && b.begun(id) != before {
				t.Errorf("%s: %d hosts started while the killed host held the concurrency slot", tc.at, b.begun(id)-before)
			}
			b.revive(victim)
			b.start(victim)
			b.ready(victim)
			counts := b.checkRateControl(id, 1)
			if row := b.row(id, victim); row.State != tc.want || b.ran(id, victim) > tc.runs {
				t.Errorf("%s: it is %s and ran %d times; want %s and %d (%v)", tc.at, row.State, b.ran(id, victim), tc.want, tc.runs, counts)
			}
		}
	})
}

// TestPacedHostIsCutOff checks that an unreachable host keeps its concurrency slot until its
// command must have ended.
func TestPacedHostIsCutOff(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	inSimulation(t, 3, 2, func(t *testing.T, b *simulation, c *client.Client) {
		id := b.sendPaced(c, "1", "100%")
		b.until("one began", func() bool { return b.begun(id) == 1 })
		var victim string
		for name := range b.hosts {
			if b.ran(id, name) > 0 {
				victim = name
			}
		}
		b.net.Isolate(b.hosts[victim])
		time.Sleep(2 * time.Minute)
		if n := b.begun(id); n != 1 {
			t.Errorf("%d hosts started while the concurrency slot was held", n-1)
		}
		var cmd *fleet.Command
		for name, n := range b.nodes {
			if m := n.voter.Load(); m != nil && name != victim {
				cmd = m.Store().Command(id)
			}
		}
		if index, ok := state.TargetIndex(cmd, b.nodes[victim].ID()); !ok || cmd.Held() != 1 {
			t.Fatalf("%s is target %d, %v; %d concurrency slots are held", victim, index, ok, cmd.Held())
		}
		b.until("the next ones begin", func() bool { return b.begun(id) > 1 })
		b.net.HealAll()
		counts := b.checkRateControl(id, 1)
		if counts[fleet.Success] != 4 || counts[fleet.DeliveryTimedOut] != 1 {
			t.Errorf("%v", counts)
		}
	})
}

// TestPacedReleasedWhenItStops kills an agent after its release but before it starts, and
// restarts it after MaxErrors is exceeded. It must not start the command.
func TestPacedReleasedWhenItStops(t *testing.T) {
	t.Parallel()
	inSimulation(t, 1, 4, func(t *testing.T, b *simulation, c *client.Client) {
		b.setRunTime(20 * time.Second)
		b.mu.Lock()
		for name := range b.hosts {
			b.fails[name] = true
		}
		b.mu.Unlock()
		nodes := maps.Clone(b.nodes)
		struck := make(chan string, 1)
		b.onFailpoint(func(name string, p failpoint.Point, id fleet.CommandID) {
			if p != failpoint.Start || name == "n1" || b.begun(id) == 0 {
				return // the first host must run and fail
			}
			b.onFailpoint(nil)
			if err := b.killNow(nodes[name], name, false); err != nil {
				t.Error(err)
			}
			struck <- name
		})
		id := b.sendPaced(c, "3", "0")
		victim := <-struck
		b.reap(victim)
		b.until("it stops", func() bool {
			cmd := b.nodes["n1"].voter.Load().Store().Command(id)
			return cmd.Stopped()
		})
		if row := b.row(id, victim); row.State != fleet.Released {
			t.Fatalf("%s is %s; want it released", victim, row.State)
		}
		begun := b.begun(id)
		b.revive(victim)
		b.start(victim)
		b.ready(victim)
		counts := b.checkRateControl(id, 3)
		if b.ran(id, victim) != 0 || b.begun(id) != begun || b.row(id, victim).State != fleet.Terminated {
			t.Errorf("%s ran %d times and is %s, %d began after the end; %v", victim, b.ran(id, victim), b.row(id, victim).State, b.begun(id)-begun, counts)
		}
		b.until("no host waits any more", func() bool { return b.nodes[victim].commands.Open() == 0 })
	})
}

// TestPacedCancel checks that hosts waiting for a concurrency slot confirm a cancel immediately.
func TestPacedCancel(t *testing.T) {
	t.Parallel()
	inSimulation(t, 3, 3, func(t *testing.T, b *simulation, c *client.Client) {
		b.setRunTime(50 * time.Second)
		id := b.sendPaced(c, "2", "100%")
		b.until("two run", func() bool { return b.begun(id) == 2 })
		began := time.Now()
		if err := b.cancel(c, id); err != nil {
			t.Fatal(err)
		}
		if counts := b.checkRateControl(id, 2); counts[fleet.Cancelled] != 6 || b.begun(id) != 2 || time.Since(began) > 20*time.Second {
			t.Errorf("%v, %d began, after %s", counts, b.begun(id), time.Since(began))
		}
	})
}

// TestPacedOutboundOnly checks that an outbound-only host is released like any other, even
// when the leader reaches it only through another voter.
func TestPacedOutboundOnly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := firewalled(t)
		defer b.stopAll()
		c := b.client()
		defer c.Close()
		id := b.sendPaced(c, "1", "0")
		if counts := b.checkRateControl(id, 1); counts[fleet.Success] != 5 {
			t.Errorf("%v", counts)
		}
		leader := b.awaitLeader("")
		b.net.Cut(b.hosts[leader], b.hosts["n5"])
		id = b.sendPaced(c, "2", "0")
		if counts := b.checkRateControl(id, 2); counts[fleet.Success] != 5 {
			t.Errorf("with its connection to the leader cut: %v", counts)
		}
	})
}

// TestPacedRestarts gracefully restarts agents before and after their release, as an upgrade does.
func TestPacedRestarts(t *testing.T) {
	t.Parallel()
	inSimulation(t, 1, 4, func(t *testing.T, b *simulation, c *client.Client) {
		id := b.sendPaced(c, "1", "100%")
		for _, name := range []string{"n2", "n3", "n4", "n5"} {
			begun := b.begun(id)
			b.until("another began", func() bool { return b.begun(id) > begun || b.begun(id) == 5 })
			b.crash(name)
			time.Sleep(time.Second)
			b.start(name)
			b.ready(name)
		}
		counts := b.checkRateControl(id, 1)
		if counts[fleet.Success]+counts[fleet.Interrupted] != 5 || counts[fleet.Success] == 0 {
			t.Errorf("%v", counts)
		}
	})
}
