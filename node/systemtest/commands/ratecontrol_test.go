package commands

import (
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/raftfsm/state"
)

// checkRateControl runs CheckInvariants, and checks that at most limit hosts ran at once.
func checkRateControl(f *sim.Fleet, id fleet.CommandID, limit int) map[fleet.InvocationState]int {
	f.T.Helper()
	counts := f.CheckInvariants(id)
	if peak := f.PeakConcurrency(id); peak > limit {
		f.T.Errorf("%s: %d hosts ran it at once, want at most %d", id, peak, limit)
	}
	return counts
}

// Seven hosts run a command two at a time, which takes four turns, and then all at once.
func TestPacedCommand(t *testing.T) {
	t.Parallel()
	inSimulation(t, 3, 4, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		began := time.Now()
		id := f.SendPaced(c, "2", "100%")

		if counts := checkRateControl(f, id, 2); counts[fleet.Success] != 7 || f.PeakConcurrency(id) != 2 {
			t.Errorf("got %v with a peak of %d at once, want 7 Success and a peak of 2", counts, f.PeakConcurrency(id))
		}
		if took := time.Since(began); took < 4*sim.RunTime || took > 6*sim.RunTime {
			t.Errorf("7 hosts, 2 at a time, took %s, want 4 to 6 times %s", took, sim.RunTime)
		}

		id = f.SendPaced(c, "50", "0") // SSM's default limits
		if counts := checkRateControl(f, id, 7); counts[fleet.Success] != 7 {
			t.Errorf("with the default limits: got %v, want 7 Success", counts)
		}
	})
}

// TestPacedStops checks that once MaxErrors is exceeded, no more hosts start, running hosts
// continue, and waiting hosts are notified.
func TestPacedStops(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	inSimulation(t, 3, 4, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		for name := range f.Hosts {
			f.FailProcessesOn(name)
		}

		// The second failure exceeds the limit. A third host may have started by then.
		id := f.SendPaced(c, "2", "1")
		counts := checkRateControl(f, id, 2)
		failed := counts[fleet.Failed]
		if failed < 2 || failed > 3 || counts[fleet.Terminated] != 7-failed {
			t.Errorf("got %v, want 2 or 3 Failed, and the rest of the 7 Terminated", counts)
		}
		if n := f.TotalRuns(id); n != failed {
			t.Errorf("%d hosts started, want the %d that failed", n, failed)
		}

		f.Await(10*time.Minute, "no host waits any more", func() bool {
			for _, n := range f.Nodes {
				if n.Commands.Open() > 0 {
					return false
				}
			}
			return true
		})
		time.Sleep(10 * time.Minute)
		if n := f.TotalRuns(id); n != failed {
			t.Errorf("%d hosts had started 10m later, want still %d", n, failed)
		}
	})
}

// TestPacedThroughLeaderChanges disrupts the leader after varying numbers of hosts have
// started. At most two may run at once, none may run twice, and all must finish.
func TestPacedThroughLeaderChanges(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	r := sim.Random(t)
	for _, tc := range sim.LeaderFaults() {
		t.Run(tc.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := sim.New(t, 3, 3)
				defer f.StopAll()

				const hosts = 6
				for begun := range hosts {
					c := f.Client()
					id := f.SendPaced(c, "2", "100%")
					f.Await(10*time.Minute, fmt.Sprintf("%d began", begun), func() bool { return f.TotalRuns(id) >= begun })
					time.Sleep(time.Duration(r.IntN(1000)) * time.Millisecond)

					heal := tc.Disturb(f, f.AwaitLeader())
					time.Sleep(time.Duration(5+r.IntN(10)) * time.Second)
					heal()
					f.AwaitLeader()

					counts := checkRateControl(f, id, 2)
					t.Logf("after %d began: %v", begun, counts)
					if counts[fleet.Terminated] > 0 {
						t.Errorf("got %v, want none Terminated, because errors are unlimited", counts)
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
	r := sim.Random(t)
	inSimulation(t, 3, 3, func(t *testing.T, f *sim.Fleet, _ *client.Client) {
		for name := range f.Hosts {
			f.FailProcessesOn(name)
		}

		for round := range 4 {
			c := f.Client()
			id := f.SendPaced(c, "1", "0")
			f.Await(10*time.Minute, "the first began", func() bool { return f.TotalRuns(id) >= 1 })
			time.Sleep(time.Duration(r.IntN(2500)) * time.Millisecond)

			leader := f.AwaitLeader()
			f.Crash(leader)
			time.Sleep(20 * time.Second)
			f.Start(leader)
			f.AwaitReady(leader)
			f.AwaitLeader()

			// The one host that started fails, or is interrupted if it was the leader.
			counts := checkRateControl(f, id, 1)
			if errors := counts[fleet.Failed] + counts[fleet.Interrupted]; errors != 1 || counts[fleet.Terminated] != 5 {
				t.Errorf("round %d: got %v, want 1 Failed or Interrupted, and 5 Terminated", round, counts)
			}
			if n := f.TotalRuns(id); n != 1 {
				t.Errorf("round %d: %d hosts started, want 1", round, n)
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
	inSimulation(t, 1, 3, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		const victim = "n3"
		for _, tc := range []struct {
			at   failpoint.Point
			want fleet.InvocationState
			runs int // at most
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
			dying := f.Nodes[victim]
			f.OnFailpoint(func(name string, p failpoint.Point, _ fleet.CommandID) {
				if name != victim || p != tc.at {
					return
				}
				f.OnFailpoint(nil)
				if err := f.TryKill(dying, victim, false); err != nil {
					t.Error(err)
				}
				struck <- struct{}{}
			})

			id := f.SendPaced(c, "1", "100%")
			select {
			case <-struck:
			case <-time.After(time.Hour):
				t.Fatalf("%s did not reach %s in 1h, want a kill there", victim, tc.at)
			}
			f.Reap(victim)

			released := f.Invocation(id, victim).Released != 0 || f.Invocation(id, victim).State == fleet.Released
			before := f.TotalRuns(id)
			time.Sleep(20 * time.Second)
			if row := f.Invocation(id, victim); released && !row.State.Final() && f.TotalRuns(id) != before {
				t.Errorf("%s: %d hosts started while the killed host held the concurrency slot, want 0", tc.at, f.TotalRuns(id)-before)
			}

			f.Start(victim)
			f.AwaitReady(victim)
			counts := checkRateControl(f, id, 1)
			if row := f.Invocation(id, victim); row.State != tc.want || f.TimesRun(id, victim) > tc.runs {
				t.Errorf("%s: it is %s and ran %d times; want %s and at most %d (%v)",
					tc.at, row.State, f.TimesRun(id, victim), tc.want, tc.runs, counts)
			}
		}
	})
}

// TestPacedHostIsCutOff checks that an unreachable host keeps its concurrency slot until its
// command must have ended.
func TestPacedHostIsCutOff(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	inSimulation(t, 3, 2, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		id := f.SendPaced(c, "1", "100%")
		f.Await(10*time.Minute, "one began", func() bool { return f.TotalRuns(id) == 1 })
		var victim string
		for name := range f.Hosts {
			if f.TimesRun(id, name) > 0 {
				victim = name
			}
		}

		f.Net.Isolate(f.Hosts[victim])
		time.Sleep(2 * time.Minute)
		if n := f.TotalRuns(id); n != 1 {
			t.Errorf("%d hosts started while the concurrency slot was held, want 0", n-1)
		}

		var cmd *fleet.Command
		for name, n := range f.Nodes {
			if m := n.Voter(); m != nil && name != victim {
				cmd = m.Store().Command(id)
			}
		}
		if _, ok := state.TargetIndex(cmd, f.Nodes[victim].ID()); !ok {
			t.Fatalf("the command has the targets %v, want %s among them", cmd.Targets, victim)
		}
		if held := cmd.Held(); held != 1 {
			t.Fatalf("%d concurrency slots are held, want 1", held)
		}

		f.Await(10*time.Minute, "the next ones begin", func() bool { return f.TotalRuns(id) > 1 })
		f.Net.HealAll()
		counts := checkRateControl(f, id, 1)
		if counts[fleet.Success] != 4 || counts[fleet.DeliveryTimedOut] != 1 {
			t.Errorf("got %v, want 4 Success and 1 DeliveryTimedOut", counts)
		}
	})
}

// TestPacedReleasedWhenItStops kills an agent after its release but before it starts, and
// restarts it after MaxErrors is exceeded. It must not start the command.
func TestPacedReleasedWhenItStops(t *testing.T) {
	t.Parallel()
	inSimulation(t, 1, 4, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		f.SetRunTime(20 * time.Second)
		for name := range f.Hosts {
			f.FailProcessesOn(name)
		}

		nodes := maps.Clone(f.Nodes)
		struck := make(chan string, 1)
		f.OnFailpoint(func(name string, p failpoint.Point, id fleet.CommandID) {
			if p != failpoint.Start || name == "n1" || f.TotalRuns(id) == 0 {
				return // the first host must run and fail
			}
			f.OnFailpoint(nil)
			if err := f.TryKill(nodes[name], name, false); err != nil {
				t.Error(err)
			}
			struck <- name
		})

		id := f.SendPaced(c, "3", "0")
		victim := <-struck
		f.Reap(victim)
		f.Await(10*time.Minute, "it stops", func() bool {
			cmd := f.Nodes["n1"].Voter().Store().Command(id)
			return cmd.Stopped()
		})
		if row := f.Invocation(id, victim); row.State != fleet.Released {
			t.Fatalf("%s is %s; want it released", victim, row.State)
		}

		begun := f.TotalRuns(id)
		f.Start(victim)
		f.AwaitReady(victim)

		counts := checkRateControl(f, id, 3)
		if runs, s := f.TimesRun(id, victim), f.Invocation(id, victim).State; runs != 0 || s != fleet.Terminated {
			t.Errorf("%s ran %d times and is %s, want 0 and Terminated (all hosts: %v)", victim, runs, s, counts)
		}
		if n := f.TotalRuns(id) - begun; n != 0 {
			t.Errorf("%d hosts started after the command stopped, want 0", n)
		}
		f.Await(10*time.Minute, "no host waits any more", func() bool { return f.Nodes[victim].Commands.Open() == 0 })
	})
}

// TestPacedCancel checks that hosts waiting for a concurrency slot confirm a cancel immediately.
func TestPacedCancel(t *testing.T) {
	t.Parallel()
	inSimulation(t, 3, 3, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		f.SetRunTime(50 * time.Second)
		id := f.SendPaced(c, "2", "100%")
		f.Await(10*time.Minute, "two run", func() bool { return f.TotalRuns(id) == 2 })

		began := time.Now()
		testcheck.NoError(t, cancelCommand(f, c, id))

		counts := checkRateControl(f, id, 2)
		if took := time.Since(began); counts[fleet.Cancelled] != 6 || took > 20*time.Second {
			t.Errorf("got %v after %s, want 6 Cancelled within 20s", counts, took)
		}
		if n := f.TotalRuns(id); n != 2 {
			t.Errorf("%d hosts started, want only the 2 from before the cancel", n)
		}
	})
}

// TestPacedOutboundOnly checks that an outbound-only host is released like any other, even
// when the leader reaches it only through another voter.
func TestPacedOutboundOnly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.NewFirewalled(t)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()

		id := f.SendPaced(c, "1", "0")
		if counts := checkRateControl(f, id, 1); counts[fleet.Success] != 5 {
			t.Errorf("got %v, want 5 Success", counts)
		}

		leader := f.AwaitLeader()
		f.Net.Cut(f.Hosts[leader], f.Hosts["n5"])
		id = f.SendPaced(c, "2", "0")
		if counts := checkRateControl(f, id, 2); counts[fleet.Success] != 5 {
			t.Errorf("with its connection to the leader cut: got %v, want 5 Success", counts)
		}
	})
}

// TestPacedRestarts gracefully restarts agents before and after their release, as an upgrade does.
func TestPacedRestarts(t *testing.T) {
	t.Parallel()
	inSimulation(t, 1, 4, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		id := f.SendPaced(c, "1", "100%")

		for _, name := range []string{"n2", "n3", "n4", "n5"} {
			begun := f.TotalRuns(id)
			f.Await(10*time.Minute, "another began", func() bool { return f.TotalRuns(id) > begun || f.TotalRuns(id) == 5 })
			f.Crash(name)
			time.Sleep(time.Second)
			f.Start(name)
			f.AwaitReady(name)
		}

		counts := checkRateControl(f, id, 1)
		if counts[fleet.Success]+counts[fleet.Interrupted] != 5 || counts[fleet.Success] == 0 {
			t.Errorf("got %v, want 5 that are Success or Interrupted, and at least one Success", counts)
		}
	})
}
