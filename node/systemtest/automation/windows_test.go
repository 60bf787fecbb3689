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

func TestWindowStopAndCutoff(t *testing.T) {
	t.Parallel()
	sim.Run(t, 1, 3, sim.Options{}, func(f *sim.Fleet) {
		w := sim.HourlyWindow(fleet.WindowTask{Name: "first", MaxConcurrency: "1"}, fleet.WindowTask{Name: "second"})
		w.Duration, w.Cutoff = "1m", "45s"
		f.CreateWindow("w", w)
		f.SetRunTime(10 * time.Second)

		var started fleet.SignalExecutionResult
		f.Call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalStart, Type: fleet.WindowType, Name: "w"}, &started)
		command := firstCommand(f, started.ExecutionId)
		f.Await(10*time.Minute, "a host starts", func() bool { return f.TotalRuns(command) == 1 })
		f.Call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalStop, ExecutionId: started.ExecutionId}, nil)
		if run := expectRun(f, started.ExecutionId, fleet.ExecutionCancelled, "stopped by tester"); run.Steps[0].Hosts != (fleet.HostCounts{Succeeded: 1, NotStarted: 3}) {
			f.T.Errorf("after a stop: %+v", run)
		}

		// The second host starts before the cutoff, and finishes after it.
		f.JumpBeforeHour(1)
		if run := expectRun(f, scheduledRunID(f, "w", 1), fleet.ExecutionCutOff, "cutoff"); run.Steps[0].Hosts != (fleet.HostCounts{Succeeded: 2, NotStarted: 2}) {
			f.T.Errorf("after the cutoff: %+v", run)
		}
		if n := checkNothingElseRan(f); n != 3 {
			f.T.Errorf("%d processes ran, want 3", n)
		}
	})
}

func TestWindowWithOfflineHost(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	sim.Run(t, 1, 2, sim.Options{}, func(f *sim.Fleet) {
		t := f.T
		f.CreateWindow("skip", sim.HourlyWindow(fleet.WindowTask{Name: "first", MaxConcurrency: "1"}, fleet.WindowTask{Name: "second"}))
		nobody := sim.HourlyWindow(fleet.WindowTask{Name: "only"}) // the only target is offline, so the command ends as soon as it is created
		nobody.Targets = []fleet.WindowTarget{{InstanceIds: []fleet.NodeID{f.ID("n3")}}}
		f.CreateWindow("without", nobody)
		f.Crash("n3")
		var ended fleet.CommandID
		for hour := 1; hour <= 2; hour++ {
			if got := f.Warning(warning.HostsMissWindow.Code); got != "" {
				t.Errorf("warning before run %d: %q", hour, got)
			}
			f.JumpTo(f.Hour(hour).Add(-time.Minute))
			run := expectRun(f, scheduledRunID(f, "skip", hour), fleet.ExecutionIncomplete, "")
			if took := sim.TimeOf(run.Ended).Sub(f.Hour(hour)); took > 4*sim.RunTime || run.Hosts.Succeeded != 2 || !slices.Equal(run.Offline, []string{"n3"}) {
				t.Errorf("after %s: %+v", took, run)
			}
			ended = expectRun(f, scheduledRunID(f, "without", hour), fleet.ExecutionIncomplete, "").Steps[0].CommandId
		}
		if got := f.Warning(warning.HostsMissWindow.Code); got != "n3 missed the last two runs of window skip" {
			t.Errorf("warning after two runs: %q", got)
		}

		removeDefinition(f, fleet.WindowType, "without")
		f.CreateWindow("wait", sim.HourlyWindow(fleet.WindowTask{Name: "only", DeliverWithin: "10m"}))
		f.JumpBeforeHour(3)
		f.SleepUntil(f.Hour(3).Add(3 * time.Minute))
		f.Start("n3")
		expectOnEveryHost(f, scheduledRunID(f, "wait", 3))
		if run := expectRun(f, scheduledRunID(f, "skip", 3), fleet.ExecutionIncomplete, ""); timesTaskRan(f, run, "first", "n3") != 0 {
			t.Errorf("a skipped host ran the task when it returned: %+v", run)
		}

		f.JumpBeforeHour(4)
		expectOnEveryHost(f, scheduledRunID(f, "skip", 4))
		if got := f.Warning(warning.HostsMissWindow.Code); got != "" {
			t.Errorf("warning after the host ran the window: %q", got)
		}
		if f.Nodes["n1"].Voter().Store().Command(ended).History == nil {
			t.Error("a command that ended at its creation was not archived")
		}
		if _, states := f.AwaitCommand(ended); !maps.Equal(states, map[string]fleet.InvocationState{"n3": fleet.Undeliverable}) {
			t.Errorf("archived rows: %v", states)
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
		leader := f.AwaitLeader()
		follower := f.Nodes[map[bool]string{true: "n2", false: "n1"}[leader == "n1"]].Voter()
		signer := follower.Parts[slices.IndexFunc(follower.Parts, func(p part.Named) bool { return p.Name == "scheduler" })].Part.(*scheduler.Scheduler)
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

		// A leader whose clock is more than a minute ahead steps down.
		f.SetSkew(leader, time.Until(f.Now())+55*time.Second)
		f.SleepUntil(f.Hour(1).Add(-5 * time.Second))
		if runs := f.Executions(""); len(runs) > 0 || f.Leader() != leader {
			t.Fatalf("before the due time, %s leads after %s, with the runs %+v", f.Leader(), leader, runs)
		}
		const obstacle = "did not sign: by its clock the window is due in"
		f.Credential.Addresses = []string{f.Address(leader)}
		stuck := f.Warning(warning.WindowStuck.Code)
		if t.Log(stuck); !strings.Contains(stuck, obstacle) {
			t.Errorf("want a warning with %q", obstacle)
		}
		f.Credential.Addresses = []string{f.Address("n1"), f.Address("n2"), f.Address("n3")}
		expectOnEveryHost(f, scheduledRunID(f, "w", 1))
		t.Log(expectRun(f, scheduledRunID(f, "short", 1), fleet.ExecutionMissed, obstacle).Reason)
		if got := f.Warning(warning.WindowStuck.Code); got != "" {
			t.Errorf("warning after the run: %q", got)
		}

		f.JumpTo(f.Hour(2).Add(-30 * time.Second))
		f.SetSkew(leader, time.Until(f.Now())+10*time.Minute)
		expectOnEveryHost(f, scheduledRunID(f, "w", 2))
		checkNothingElseRan(f)
	})
}

func TestWindowCannotRun(t *testing.T) {
	t.Parallel()
	sim.Run(t, 1, 0, sim.Options{}, func(f *sim.Fleet) {
		parameter := client.Change{DefineItem: fleet.DefineItem{Name: "/script", Attributes: map[string]string{"Type": "String"}}, Content: []byte("true")}
		f.Define("Parameter", parameter)
		f.Define("Document", client.Change{DefineItem: fleet.DefineItem{Name: "tidy"}, Content: []byte(
			`{"schemaVersion":"2.2","mainSteps":[{"action":"aws:runShellScript","name":"run","inputs":{"runCommand":["echo {{ssm:/script}}"]}}]}`)})
		f.CreateWindow("w", sim.HourlyWindow(fleet.WindowTask{Name: "only", Document: "tidy", FollowDocuments: true}))
		if got := f.Warning(warning.WindowCannotRun.Code); got != "" {
			f.T.Errorf("warning about a valid window: %q", got)
		}
		removeDefinition(f, "Parameter", "/script")
		if got := f.Warning(warning.WindowCannotRun.Code); !strings.Contains(got, "/script") {
			f.T.Errorf("warning without the parameter: %q", got)
		}
		f.JumpBeforeHour(1)
		expectRun(f, scheduledRunID(f, "w", 1), fleet.ExecutionFailed, "/script")
		parameter.Expect = 2
		f.Define("Parameter", parameter)
		if got := f.Warning(warning.WindowCannotRun.Code); got != "" {
			f.T.Errorf("warning after the parameter is back: %q", got)
		}
	})
}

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
			f.T.Errorf("a minute added %d log entries with windows, and %d without", with, without)
		}
	})
}
