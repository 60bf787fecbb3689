package automation

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/agent/part"
	"fleet/node/api/client"
	"fleet/node/cluster/scheduler"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
	"fleet/node/spec/warning"
)

// One run is stopped, and the next reaches its cutoff. Both let the running host finish, and start
// no more hosts.
func TestWindowStopAndCutoff(t *testing.T) {
	t.Parallel()
	sim.Run(t, 1, 3, sim.Options{}, func(f *sim.Fleet) {
		w := sim.HourlyWindow(fleet.WindowTask{Name: "first", MaxConcurrency: "1"}, fleet.WindowTask{Name: "second"})
		w.Duration, w.Cutoff = "1m", "45s"
		f.CreateWindow("w", w)
		f.SetRunTime(10 * time.Second)

		id := startWindowNow(f, "w")
		command := firstCommand(f, id)
		f.Await(10*time.Minute, "a host starts", func() bool { return f.TotalRuns(command) == 1 })
		f.Call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalStop, ExecutionId: id}, nil)
		run := expectRun(f, id, fleet.ExecutionCancelled, "stopped by tester")
		if got, want := run.Steps[0].Hosts, (fleet.HostCounts{Succeeded: 1, NotStarted: 3}); got != want {
			f.T.Errorf("after a stop: got the hosts %+v, want %+v", got, want)
		}

		// The second host starts before the cutoff, and finishes after it.
		f.JumpBeforeHour(1)
		run = expectRun(f, scheduledRunID(f, "w", 1), fleet.ExecutionCutOff, "cutoff")
		if got, want := run.Steps[0].Hosts, (fleet.HostCounts{Succeeded: 2, NotStarted: 2}); got != want {
			f.T.Errorf("after the cutoff: got the hosts %+v, want %+v", got, want)
		}
		if n := checkNothingElseRan(f); n != 3 {
			f.T.Errorf("%d processes ran, want 3", n)
		}
	})
}

// A window skips an offline host without delay, unless its task asks to wait. Status warns once the
// host has missed two runs, until it runs the window again.
func TestWindowWithOfflineHost(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	sim.Run(t, 1, 2, sim.Options{}, func(f *sim.Fleet) {
		t := f.T
		f.CreateWindow("skip", sim.HourlyWindow(fleet.WindowTask{Name: "first", MaxConcurrency: "1"}, fleet.WindowTask{Name: "second"}))
		// The only target of this window is offline, so its command ends as soon as it is created.
		nobody := sim.HourlyWindow(fleet.WindowTask{Name: "only"})
		nobody.Targets = []fleet.WindowTarget{{InstanceIds: []fleet.NodeID{f.ID("n3")}}}
		f.CreateWindow("without", nobody)

		f.Crash("n3")
		var ended fleet.CommandID
		for hour := 1; hour <= 2; hour++ {
			if got := f.Warning(warning.HostsMissWindow.Code); got != "" {
				t.Errorf("before run %d: got the warning %q, want none", hour, got)
			}
			f.JumpTo(f.Hour(hour).Add(-time.Minute))
			run := expectRun(f, scheduledRunID(f, "skip", hour), fleet.ExecutionIncomplete, "")
			if took := sim.TimeOf(run.Ended).Sub(f.Hour(hour)); took > 4*sim.RunTime {
				t.Errorf("run %d took %s, want at most %s", hour, took, 4*sim.RunTime)
			}
			if run.Hosts.Succeeded != 2 || !slices.Equal(run.Offline, []string{"n3"}) {
				t.Errorf("run %d: got %+v, want 2 hosts succeeded and n3 offline", hour, run)
			}
			ended = expectRun(f, scheduledRunID(f, "without", hour), fleet.ExecutionIncomplete, "").Steps[0].CommandId
		}
		if got, want := f.Warning(warning.HostsMissWindow.Code), "n3 missed the last two runs of window skip"; got != want {
			t.Errorf("after two runs: got the warning %q, want %q", got, want)
		}

		// The host returns three minutes into the next runs.
		removeDefinition(f, fleet.WindowType, "without")
		f.CreateWindow("wait", sim.HourlyWindow(fleet.WindowTask{Name: "only", DeliverWithin: "10m"}))
		f.JumpBeforeHour(3)
		f.SleepUntil(f.Hour(3).Add(3 * time.Minute))
		f.Start("n3")
		expectOnEveryHost(f, scheduledRunID(f, "wait", 3))
		run := expectRun(f, scheduledRunID(f, "skip", 3), fleet.ExecutionIncomplete, "")
		if n := timesTaskRan(f, run, "first", "n3"); n != 0 {
			t.Errorf("a skipped host ran the task %d times when it returned, want 0: %+v", n, run)
		}

		f.JumpBeforeHour(4)
		expectOnEveryHost(f, scheduledRunID(f, "skip", 4))
		if got := f.Warning(warning.HostsMissWindow.Code); got != "" {
			t.Errorf("after the host ran the window: got the warning %q, want none", got)
		}

		if f.Nodes["n1"].Voter().Store().Command(ended).History == nil {
			t.Error("a command that ended at its creation is not archived, want it archived after an hour")
		}
		if _, states := f.AwaitCommand(ended); !maps.Equal(states, map[string]fleet.InvocationState{"n3": fleet.Undeliverable}) {
			t.Errorf("got the archived rows %v, want only n3, Undeliverable", states)
		}
	})
}

// TestWindowAfterASilence interrupts all heartbeats shortly before a run. Hosts whose next
// heartbeat is about to arrive must not be skipped as offline.
func TestWindowAfterASilence(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	sim.Run(t, 3, 2, sim.Options{}, func(f *sim.Fleet) {
		f.CreateWindow("w", sim.HourlyWindow(fleet.WindowTask{Name: "only"}))

		f.T.Log("all hosts restart, the voters first")
		for name := range f.Hosts {
			f.Crash(name)
		}
		f.JumpTo(f.Hour(1).Add(-5 * time.Second))
		for _, name := range []string{"n1", "n2", "n3"} {
			f.Start(name)
		}
		time.Sleep(30 * time.Second)
		f.Start("n4")
		f.Start("n5")
		expectOnEveryHost(f, scheduledRunID(f, "w", 1))

		f.T.Log("the network returns, for the voters first")
		f.JumpBeforeHour(2)
		for _, h := range f.Hosts {
			f.Net.Isolate(h)
		}
		time.Sleep(time.Minute)
		f.Net.HealAll()
		f.Net.Isolate(f.Hosts["n5"])
		time.Sleep(20 * time.Second)
		f.Net.HealAll()
		expectOnEveryHost(f, scheduledRunID(f, "w", 2))

		f.T.Log("the clocks are set forward past the due time")
		f.JumpTo(f.Hour(3).Add(time.Minute))
		expectOnEveryHost(f, scheduledRunID(f, "w", 3))
	})
}

// The leader's clock is ahead, so it asks for signatures early. The other voters sign by their own
// clocks, so no run starts before it is due.
func TestWindowWithLeaderClockAhead(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	sim.Run(t, 3, 0, sim.Options{}, func(f *sim.Fleet) {
		t := f.T
		short := sim.HourlyWindow(fleet.WindowTask{Name: "only"})
		short.Duration, short.Cutoff = "1m", "30s"
		f.CreateWindow("short", short)
		f.CreateWindow("w", sim.HourlyWindow(fleet.WindowTask{Name: "only"}))
		f.JumpTo(f.Hour(1).Add(-70 * time.Second))

		// A follower refuses each request with the error under which it is listed.
		leader := f.AwaitLeader()
		follower := f.Nodes["n1"].Voter()
		if leader == "n1" {
			follower = f.Nodes["n2"].Voter()
		}
		i := slices.IndexFunc(follower.Parts, func(p part.Named) bool { return p.Name == "scheduler" })
		signer := follower.Parts[i].Part.(*scheduler.Scheduler)
		for want, req := range map[string]*rpc.DeriveRequest{
			"it finds nothing due":                       {Window: "w", Time: f.Now().UnixNano()},
			"its clock differs from the leader's by 1m1": {Window: "w", Time: f.Hour(1).UnixNano()},
			"nothing due":                                {Execution: scheduledRunID(f, "w", 1), Time: f.Now().UnixNano()},
		} {
			req.Stamp = follower.Stamp().UnixNano()
			if _, err := signer.Sign(t.Context(), identity.Peer{}, req); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("Sign(%+v) = %v, want %q", req, err, want)
			}
		}

		// Stay below a minute, because a leader whose clock is further ahead steps down.
		f.SetSkew(leader, time.Until(f.Now())+55*time.Second)
		f.SleepUntil(f.Hour(1).Add(-5 * time.Second))
		if runs := f.Executions(""); len(runs) > 0 {
			t.Fatalf("before the due time: got the runs %+v, want none", runs)
		}
		if got := f.Leader(); got != leader {
			t.Fatalf("before the due time: %s leads, want still %s", got, leader)
		}

		const obstacle = "did not sign: by its clock the window is due in"
		f.Credential.Addresses = []string{f.Address(leader)}
		stuck := f.Warning(warning.WindowStuck.Code)
		t.Log(stuck)
		if !strings.Contains(stuck, obstacle) {
			t.Errorf("got the warning %q, want one with %q", stuck, obstacle)
		}
		f.Credential.Addresses = []string{f.Address("n1"), f.Address("n2"), f.Address("n3")}

		// By the leader's clock, the short window's cutoff passes before the others agree that it is due.
		expectOnEveryHost(f, scheduledRunID(f, "w", 1))
		t.Log(expectRun(f, scheduledRunID(f, "short", 1), fleet.ExecutionMissed, obstacle).Reason)
		if got := f.Warning(warning.WindowStuck.Code); got != "" {
			t.Errorf("after the run: got the warning %q, want none", got)
		}

		// A leader that is ten minutes ahead does not prevent the run either.
		f.JumpTo(f.Hour(2).Add(-30 * time.Second))
		f.SetSkew(leader, time.Until(f.Now())+10*time.Minute)
		expectOnEveryHost(f, scheduledRunID(f, "w", 2))
		checkNothingElseRan(f)
	})
}

// A window's document reads a parameter that is removed. Status warns before the run fails, and
// stops when the parameter is back.
func TestWindowCannotRun(t *testing.T) {
	t.Parallel()
	sim.Run(t, 1, 0, sim.Options{}, func(f *sim.Fleet) {
		parameter := client.Change{
			DefineItem: fleet.DefineItem{Name: "/script", Attributes: map[string]string{"Type": "String"}}, Content: []byte("true"),
		}
		f.Define("Parameter", parameter)
		f.Define("Document", client.Change{DefineItem: fleet.DefineItem{Name: "tidy"}, Content: []byte(
			`{"schemaVersion":"2.2","mainSteps":[{"action":"aws:runShellScript","name":"run","inputs":{"runCommand":["echo {{ssm:/script}}"]}}]}`)})
		f.CreateWindow("w", sim.HourlyWindow(fleet.WindowTask{Name: "only", Document: "tidy", FollowDocuments: true}))
		if got := f.Warning(warning.WindowCannotRun.Code); got != "" {
			f.T.Errorf("with a valid window: got the warning %q, want none", got)
		}

		removeDefinition(f, "Parameter", "/script")
		if got := f.Warning(warning.WindowCannotRun.Code); !strings.Contains(got, "/script") {
			f.T.Errorf("without the parameter: got the warning %q, want one that names /script", got)
		}
		f.JumpBeforeHour(1)
		expectRun(f, scheduledRunID(f, "w", 1), fleet.ExecutionFailed, "/script")

		parameter.Expect = 2
		f.Define("Parameter", parameter)
		if got := f.Warning(warning.WindowCannotRun.Code); got != "" {
			f.T.Errorf("after the parameter is back: got the warning %q, want none", got)
		}
	})
}

// The log grows no faster with 500 windows that are not due than with none.
func TestIdleWindowsAddNoLogEntries(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	sim.Run(t, 3, 0, sim.Options{}, func(f *sim.Fleet) {
		fsm := f.Nodes[f.AwaitLeader()].RaftMember().FSM
		addedInAMinute := func() uint64 {
			before := fsm.Applied()
			time.Sleep(time.Minute)
			return fsm.Applied() - before
		}

		time.Sleep(20 * time.Second)
		without := addedInAMinute()

		f.Define(fleet.WindowType, sim.ManyWindows(f.T, 500, sim.Hourly)...)
		f.JumpTo(f.Hour(1).Add(-2 * time.Minute))
		if with := addedInAMinute(); with != without {
			f.T.Errorf("a minute added %d log entries with windows, want the %d without", with, without)
		}
	})
}
