package commands

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/command/dispatch"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/ssm"
)

func cancelCommand(f *sim.Fleet, c *client.Client, id fleet.CommandID, names ...string) error {
	req := ssm.CancelCommandRequest{CommandId: string(id)}
	for _, name := range names {
		req.InstanceIds = append(req.InstanceIds, string(f.Nodes[name].ID()))
	}
	return c.Call(f.T.Context(), "CancelCommand", req, nil)
}

func inSimulation(t *testing.T, voters, agents int, f func(t *testing.T, b *sim.Fleet, c *client.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b := sim.New(t, voters, agents)
		defer b.StopAll()
		c := b.Client()
		defer c.Close()
		f(t, b, c)
	})
}

func TestCancelARunningCommand(t *testing.T) {
	t.Parallel()
	inSimulation(t, 3, 2, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		id := f.SendAndAwaitRunning(c, "n1", "n2", "n3", "n4", "n5")
		watched := make(chan map[string]bool, 1)
		go func() {
			seen := map[string]bool{}
			if err := c.Watch(t.Context(), fleet.WatchCommandRequest{CommandId: id}, func(e fleet.WatchEvent) error {
				if e.Command != nil {
					seen[e.Command.Status] = true
				}
				if e.Invocation != nil {
					seen["of a host: "+e.Invocation.Status] = true
				}
				return nil
			}); err != nil {
				t.Error(err)
			}
			watched <- seen
		}()
		time.Sleep(time.Second)
		begin := time.Now()
		if err := cancelCommand(f, c, id, "n4"); err != nil {
			t.Fatal(err)
		}
		f.Await(10*time.Minute, "it has ended on one host", func() bool { return f.Invocation(id, "n4").State == fleet.Cancelled })
		if s := f.Invocation(id, "n5").State; s != fleet.InProgress {
			t.Errorf("state on the host that was not canceled: %s", s)
		}
		for range 2 {
			if err := cancelCommand(f, c, id); err != nil {
				t.Fatal(err)
			}
		}
		counts := f.CheckInvariants(id)
		if counts[fleet.Cancelled] != 5 || time.Since(begin) > 10*time.Second {
			t.Errorf("after %s: %v", time.Since(begin), counts)
		}
		if err := cancelCommand(f, c, id); err != nil {
			t.Errorf("cancelled after its end: %v", err)
		}
		seen := <-watched
		for _, want := range []string{"Cancelling", "Cancelled", "of a host: Cancelling", "of a host: Cancelled"} {
			if !seen[want] {
				t.Errorf("the watcher saw %v, missing %s", seen, want)
			}
		}
		if err := cancelCommand(f, c, "00000000-0000-4000-8000-000000000000"); fleet.KindOf(err) != fleet.NotFound {
			t.Errorf("canceling an unknown command: %v", err)
		}
	})
}

// A host that was down while the command was sent and canceled never starts it, and reports
// that itself. A host that is only partitioned may receive the buffered delivery first, and
// start before it sees the cancel.
func TestCancelBeforeDelivery(t *testing.T) {
	t.Parallel()
	inSimulation(t, 1, 2, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		f.Crash("n3")
		id := f.SendAndAwaitRunning(c, "n1", "n2")
		if err := cancelCommand(f, c, id); err != nil {
			t.Fatal(err)
		}
		f.Await(10*time.Minute, "it is being cancelled", func() bool { return f.Invocation(id, "n3").State == fleet.CancelPending })
		time.Sleep(5 * time.Second)
		f.Start("n3")
		counts := f.CheckInvariants(id)
		row := f.Invocation(id, "n3")
		if counts[fleet.Cancelled] != 3 || f.TimesRun(id, "n3") != 0 || len(row.Signature) == 0 {
			t.Errorf("%v; the offline host ran it %d times, row %+v", counts, f.TimesRun(id, "n3"), row)
		}
	})
}

// A host that stays offline remains Cancelling until its start deadline or, if it had accepted
// the command, until the command expires.
func TestCancelOfALostHost(t *testing.T) {
	t.Parallel()
	inSimulation(t, 1, 2, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		f.Net.Isolate(f.Hosts["n3"])
		id := f.SendAndAwaitRunning(c, "n1", "n2")
		f.Net.Isolate(f.Hosts["n2"])
		if err := cancelCommand(f, c, id); err != nil {
			t.Fatal(err)
		}
		cmd := f.Nodes["n1"].Voter().Store().Command(id)
		at := map[string]time.Time{}
		for !f.Invocation(id, "n2").State.Final() || !f.Invocation(id, "n3").State.Final() {
			for _, name := range []string{"n2", "n3"} {
				if s := f.Invocation(id, name).State; s.Final() && at[name].IsZero() {
					at[name] = time.Now()
				} else if !s.Final() && !s.Cancelling() {
					t.Fatalf("%s is %s", name, s)
				}
			}
			if time.Since(time.Unix(0, cmd.Expires)) > 10*time.Minute {
				t.Fatal("the command did not end")
			}
			time.Sleep(time.Second)
		}
		if at["n2"].IsZero() {
			at["n2"] = time.Now()
		}
		if s, early := f.Invocation(id, "n3").State, at["n3"].Before(time.Unix(0, cmd.NotAfter).Add(dispatch.Skew)); s != fleet.Cancelled || early {
			t.Errorf("the host that never had it is %s after %s", s, at["n3"].Sub(time.Unix(0, cmd.Created)))
		}
		if s, early := f.Invocation(id, "n2").State, at["n2"].Before(time.Unix(0, cmd.Expires).Add(dispatch.Skew)); s != fleet.DeliveryTimedOut || early {
			t.Errorf("the host that had it is %s after %s", s, at["n2"].Sub(time.Unix(0, cmd.Created)))
		}
		f.Net.HealAll()
	})
}

// The leader commits a cancel and fails before it reaches one host. The next leader must deliver it.
func TestCancelAndTheLeaderIsLost(t *testing.T) {
	t.Parallel()
	inSimulation(t, 3, 2, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		id := f.SendAndAwaitRunning(c, "n4", "n5")
		leader := f.AwaitLeader()
		// Isolate the host until the leader is gone, so that the cancel arrives neither directly nor
		// through another voter.
		f.Net.Isolate(f.Hosts["n5"])
		if err := cancelCommand(f, c, id); err != nil {
			t.Fatal(err)
		}
		f.Crash(leader)
		f.Net.HealAll()
		f.AwaitLeaderOtherThan(leader)
		f.Start(leader)
		_, states := f.AwaitCommand(id)
		for name, s := range states {
			if name != leader && s != fleet.Cancelled {
				t.Errorf("%s is %s", name, s)
			}
		}
		f.CheckInvariants(id)
	})
}

// A host crashes while running the command and returns after the cancel. Its journal shows a
// start and no cancel, so the result is Interrupted.
func TestCancelWhileAHostIsDown(t *testing.T) {
	t.Parallel()
	inSimulation(t, 1, 2, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		id := f.SendAndAwaitRunning(c, "n1", "n2", "n3")
		f.Crash("n2")
		if err := cancelCommand(f, c, id); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		f.Start("n2")
		_, states := f.AwaitCommand(id)
		want := map[string]fleet.InvocationState{"n1": fleet.Cancelled, "n2": fleet.Interrupted, "n3": fleet.Cancelled}
		for name, s := range want {
			if states[name] != s {
				t.Errorf("%s is %s, want %s", name, states[name], s)
			}
		}
		f.CheckInvariants(id)
	})
}

// TestCancelUnderFaults cancels at random times while leaders, hosts and messages are lost,
// and checks the invariants of each invocation.
func TestCancelUnderFaults(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	inSimulation(t, 3, 3, func(t *testing.T, f *sim.Fleet, _ *client.Client) {
		seen := map[fleet.InvocationState]int{}
		for round := range 8 {
			c := f.Client()
			f.SetRunTime(time.Duration(rand.N(12000)) * time.Millisecond)
			id := f.Send(c)
			f.Net.SetLoss(0.2)
			time.Sleep(time.Duration(rand.N(4000)) * time.Millisecond)
			agent := fmt.Sprintf("n%d", 4+rand.N(3))
			some := []string{agent, "n1"}
			if round%2 == 0 {
				some = nil
			}
			disturbed := ""
			switch rand.N(4) {
			case 0:
				f.Net.Isolate(f.Hosts[agent])
			case 1:
				disturbed = agent
			case 2:
				disturbed = f.AwaitLeader()
			}
			ctx, give := context.WithTimeout(t.Context(), time.Minute)
			for cancelCommand(f, c, id, some...) != nil && ctx.Err() == nil {
				time.Sleep(time.Second)
			}
			give()
			if disturbed != "" {
				time.Sleep(time.Duration(rand.N(500)) * time.Millisecond)
				f.Crash(disturbed)
			}
			time.Sleep(time.Duration(rand.N(8000)) * time.Millisecond)
			f.Net.SetLoss(0)
			f.Net.HealAll()
			if disturbed != "" {
				f.Start(disturbed)
			}
			f.AwaitLeader()
			for s, n := range f.CheckInvariants(id) {
				seen[s] += n
			}
			c.Close()
		}
		t.Log(seen)
		if seen[fleet.Cancelled] == 0 || seen[fleet.Success] == 0 {
			t.Errorf("the faults produced too few distinct outcomes: %v", seen)
		}
	})
}
