package commands

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/command/dispatch"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/ssm"
)

// cancelCommand cancels a command on the named hosts, or by default on all its targets.
func cancelCommand(f *sim.Fleet, c *client.Client, id fleet.CommandID, names ...string) error {
	req := ssm.CancelCommandRequest{CommandId: string(id)}
	for _, name := range names {
		req.InstanceIds = append(req.InstanceIds, string(f.Nodes[name].ID()))
	}
	return c.Call(f.T.Context(), "CancelCommand", req, nil)
}

// inSimulation is like sim.Run, and also connects as the administrator.
func inSimulation(t *testing.T, voters, agents int, test func(t *testing.T, f *sim.Fleet, c *client.Client)) {
	t.Helper()
	sim.Run(t, voters, agents, sim.Options{}, func(f *sim.Fleet) {
		c := f.Client()
		defer c.Close()
		test(f.T, f, c)
	})
}

// A running command is canceled on one host, and then on all. It ends at once, a watcher sees both
// stages of the cancel, and repeating the cancel does no harm.
func TestCancelARunningCommand(t *testing.T) {
	t.Parallel()
	inSimulation(t, 3, 2, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		id := f.SendAndAwaitRunning(c, "n1", "n2", "n3", "n4", "n5")

		watched := make(chan map[string]bool, 1)
		go func() {
			seen := map[string]bool{}
			err := c.Watch(t.Context(), fleet.WatchCommandRequest{CommandId: id}, func(e fleet.WatchEvent) error {
				if e.Command != nil {
					seen[e.Command.Status] = true
				}
				if e.Invocation != nil {
					seen["of a host: "+e.Invocation.Status] = true
				}
				return nil
			})
			if err != nil {
				t.Errorf("the watch failed with %v, want it to end with the command", err)
			}
			watched <- seen
		}()
		time.Sleep(time.Second)

		begin := time.Now()
		testcheck.NoError(t, cancelCommand(f, c, id, "n4"))
		f.Await(10*time.Minute, "it has ended on one host", func() bool { return f.Invocation(id, "n4").State == fleet.Cancelled })
		if s := f.Invocation(id, "n5").State; s != fleet.InProgress {
			t.Errorf("the host that was not canceled is %s, want InProgress", s)
		}

		for range 2 {
			testcheck.NoError(t, cancelCommand(f, c, id))
		}
		counts := f.CheckInvariants(id)
		if took := time.Since(begin); counts[fleet.Cancelled] != 5 || took > 10*time.Second {
			t.Errorf("got %v after %s, want 5 Cancelled within 10s", counts, took)
		}
		if err := cancelCommand(f, c, id); err != nil {
			t.Errorf("canceling a command that has ended: got %v, want success", err)
		}

		seen := <-watched
		for _, want := range []string{"Cancelling", "Cancelled", "of a host: Cancelling", "of a host: Cancelled"} {
			if !seen[want] {
				t.Errorf("the watcher saw %v, want %q too", seen, want)
			}
		}

		if err := cancelCommand(f, c, "00000000-0000-4000-8000-000000000000"); fleet.KindOf(err) != fleet.NotFound {
			t.Errorf("canceling an unknown command: got %v, want NotFound", err)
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

		testcheck.NoError(t, cancelCommand(f, c, id))
		f.Await(10*time.Minute, "it is being cancelled", func() bool { return f.Invocation(id, "n3").State == fleet.CancelPending })
		time.Sleep(5 * time.Second)
		f.Start("n3")

		if counts := f.CheckInvariants(id); counts[fleet.Cancelled] != 3 {
			t.Errorf("got %v, want 3 Cancelled", counts)
		}
		if runs := f.TimesRun(id, "n3"); runs != 0 {
			t.Errorf("the host that was down ran it %d times, want 0", runs)
		}
		if row := f.Invocation(id, "n3"); len(row.Signature) == 0 {
			t.Errorf("the host that was down has the row %+v, want one that it signed", row)
		}
	})
}

// A host that stays offline remains Cancelling until its start deadline or, if it had accepted
// the command, until the command expires.
func TestCancelOfALostHost(t *testing.T) {
	t.Parallel()
	inSimulation(t, 1, 2, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		// n3 never gets the command. n2 is cut off while it runs it.
		f.Net.Isolate(f.Hosts["n3"])
		id := f.SendAndAwaitRunning(c, "n1", "n2")
		f.Net.Isolate(f.Hosts["n2"])
		testcheck.NoError(t, cancelCommand(f, c, id))

		// Note when each of the two ends.
		cmd := f.Nodes["n1"].Voter().Store().Command(id)
		at := map[string]time.Time{}
		for !f.Invocation(id, "n2").State.Final() || !f.Invocation(id, "n3").State.Final() {
			for _, name := range []string{"n2", "n3"} {
				if s := f.Invocation(id, name).State; s.Final() && at[name].IsZero() {
					at[name] = time.Now()
				} else if !s.Final() && !s.Cancelling() {
					t.Fatalf("%s is %s, want Cancelling until it ends", name, s)
				}
			}
			if time.Since(time.Unix(0, cmd.Expires)) > 10*time.Minute {
				t.Fatal("the command is still open 10m after it expired, want it ended")
			}
			time.Sleep(time.Second)
		}
		if at["n2"].IsZero() {
			at["n2"] = time.Now()
		}

		created := time.Unix(0, cmd.Created)
		startBy := time.Unix(0, cmd.NotAfter).Add(dispatch.Skew)
		if s := f.Invocation(id, "n3").State; s != fleet.Cancelled || at["n3"].Before(startBy) {
			t.Errorf("the host that never had it is %s after %s, want Cancelled after at least %s",
				s, at["n3"].Sub(created), startBy.Sub(created))
		}
		expiry := time.Unix(0, cmd.Expires).Add(dispatch.Skew)
		if s := f.Invocation(id, "n2").State; s != fleet.DeliveryTimedOut || at["n2"].Before(expiry) {
			t.Errorf("the host that had it is %s after %s, want DeliveryTimedOut after at least %s",
				s, at["n2"].Sub(created), expiry.Sub(created))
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
		testcheck.NoError(t, cancelCommand(f, c, id))
		f.Crash(leader)
		f.Net.HealAll()
		f.AwaitLeaderOtherThan(leader)
		f.Start(leader)

		_, states := f.AwaitCommand(id)
		for name, s := range states {
			if name != leader && s != fleet.Cancelled {
				t.Errorf("%s is %s, want Cancelled", name, s)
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
		testcheck.NoError(t, cancelCommand(f, c, id))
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

			// Even rounds cancel on every host, and odd rounds on two.
			agent := fmt.Sprintf("n%d", 4+rand.N(3))
			some := []string{agent, "n1"}
			if round%2 == 0 {
				some = nil
			}

			// Isolate the agent, choose it or the leader for a crash after the cancel, or do neither.
			disturbed := ""
			switch rand.N(4) {
			case 0:
				f.Net.Isolate(f.Hosts[agent])
			case 1:
				disturbed = agent
			case 2:
				disturbed = f.AwaitLeader()
			}

			ctx, stopRetrying := context.WithTimeout(t.Context(), time.Minute)
			for cancelCommand(f, c, id, some...) != nil && ctx.Err() == nil {
				time.Sleep(time.Second)
			}
			stopRetrying()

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
			t.Errorf("got the outcomes %v, want both Cancelled and Success among them", seen)
		}
	})
}
