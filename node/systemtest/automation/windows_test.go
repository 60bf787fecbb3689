package node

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
	"fleet/node/spec/warning"
)

func TestWindowStopAndCutoff(t *testing.T) {
	t.Parallel()
	withWindows(t, 1, 3, simulationOptions{}, func(f *windowFleet) {
		w := hourlyWindow(fleet.WindowTask{Name: "first", MaxConcurrency: "1"}, fleet.WindowTask{Name: "second"})
		w.Duration, w.Cutoff = "1m", "45s"
		f.put("w", w)
		f.setRunTime(10 * time.Second)

		var started fleet.SignalExecutionResult
		f.call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalStart, Type: fleet.WindowType, Name: "w"}, &started)
		command := f.firstCommand(started.ExecutionId)
		f.until("a host starts", func() bool { return f.begun(command) == 1 })
		f.call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalStop, ExecutionId: started.ExecutionId}, nil)
		if run := f.expect(started.ExecutionId, fleet.ExecutionCancelled, "stopped by tester"); run.Steps[0].Hosts != (fleet.HostCounts{Succeeded: 1, NotStarted: 3}) {
			f.t.Errorf("after a stop: %+v", run)
		}

		// The second host starts before the cutoff, and finishes after it.
		f.approach(1)
		if run := f.expect(f.runID("w", 1), fleet.ExecutionCutOff, "cutoff"); run.Steps[0].Hosts != (fleet.HostCounts{Succeeded: 2, NotStarted: 2}) {
			f.t.Errorf("after the cutoff: %+v", run)
		}
		if n := f.checkNothingElseRan(); n != 3 {
			f.t.Errorf("%d processes ran, want 3", n)
		}
	})
}

func TestWindowWithOfflineHost(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withWindows(t, 1, 2, simulationOptions{}, func(f *windowFleet) {
		t := f.t
		f.put("skip", hourlyWindow(fleet.WindowTask{Name: "first", MaxConcurrency: "1"}, fleet.WindowTask{Name: "second"}))
		nobody := hourlyWindow(fleet.WindowTask{Name: "only"}) // the only target is offline, so the command ends as soon as it is created
		nobody.Targets = []fleet.WindowTarget{{InstanceIds: []fleet.NodeID{f.id("n3")}}}
		f.put("without", nobody)
		f.crash("n3")
		var ended fleet.CommandID
		for hour := 1; hour <= 2; hour++ {
			if got := f.warning(warning.HostsMissWindow.Code); got != "" {
				t.Errorf("warning before run %d: %q", hour, got)
			}
			f.jumpTo(f.hour(hour).Add(-time.Minute))
			run := f.expect(f.runID("skip", hour), fleet.ExecutionIncomplete, "")
			if took := timeOf(run.Ended).Sub(f.hour(hour)); took > 4*runTime || run.Hosts.Succeeded != 2 || !slices.Equal(run.Offline, []string{"n3"}) {
				t.Errorf("after %s: %+v", took, run)
			}
			ended = f.expect(f.runID("without", hour), fleet.ExecutionIncomplete, "").Steps[0].CommandId
		}
		if got := f.warning(warning.HostsMissWindow.Code); got != "n3 missed the last two runs of window skip" {
			t.Errorf("warning after two runs: %q", got)
		}

		f.remove(fleet.WindowType, "without")
		f.put("wait", hourlyWindow(fleet.WindowTask{Name: "only", DeliverWithin: "10m"}))
		f.approach(3)
		f.sleepUntil(f.hour(3).Add(3 * time.Minute))
		f.start("n3")
		f.expectOnEveryHost(f.runID("wait", 3))
		if run := f.expect(f.runID("skip", 3), fleet.ExecutionIncomplete, ""); f.timesRun(run, "first", "n3") != 0 {
			t.Errorf("a skipped host ran the task when it returned: %+v", run)
		}

		f.approach(4)
		f.expectOnEveryHost(f.runID("skip", 4))
		if got := f.warning(warning.HostsMissWindow.Code); got != "" {
			t.Errorf("warning after the host ran the window: %q", got)
		}
		if f.nodes["n1"].voter.Load().Store().Command(ended).History == nil {
			t.Error("a command that ended at its creation was not archived")
		}
		if _, states := f.await(ended); !maps.Equal(states, map[string]fleet.InvocationState{"n3": fleet.Undeliverable}) {
			t.Errorf("archived rows: %v", states)
		}
	})
}

// TestWindowAfterASilence interrupts all heartbeats shortly before a run. Hosts whose next
// heartbeat is about to arrive must not be skipped as offline.
func TestWindowAfterASilence(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withWindows(t, 3, 2, simulationOptions{}, func(f *windowFleet) {
		f.put("w", hourlyWindow(fleet.WindowTask{Name: "only"}))

		f.t.Log("all hosts restart, the voters first")
		for name := range f.hosts {
			f.crash(name)
		}
		f.jumpTo(f.hour(1).Add(-5 * time.Second))
		for _, name := range []string{"n1", "n2", "n3"} {
			f.start(name)
		}
		time.Sleep(30 * time.Second)
		f.start("n4")
		f.start("n5")
		f.expectOnEveryHost(f.runID("w", 1))

		f.t.Log("the network returns, for the voters first")
		f.approach(2)
		for _, h := range f.hosts {
			f.net.Isolate(h)
		}
		time.Sleep(time.Minute)
		f.net.HealAll()
		f.net.Isolate(f.hosts["n5"])
		time.Sleep(20 * time.Second)
		f.net.HealAll()
		f.expectOnEveryHost(f.runID("w", 2))

		f.t.Log("the clocks are set forward past the due time")
		f.jumpTo(f.hour(3).Add(time.Minute))
		f.expectOnEveryHost(f.runID("w", 3))
	})
}

func TestWindowWithLeaderClockAhead(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withWindows(t, 3, 0, simulationOptions{}, func(f *windowFleet) {
		t := f.t
		short := hourlyWindow(fleet.WindowTask{Name: "only"})
		short.Duration, short.Cutoff = "1m", "30s"
		f.put("short", short)
		f.put("w", hourlyWindow(fleet.WindowTask{Name: "only"}))
		f.jumpTo(f.hour(1).Add(-70 * time.Second))
		leader := f.awaitLeader("")
		follower := f.nodes[map[bool]string{true: "n2", false: "n1"}[leader == "n1"]].voter.Load()
		signer := follower.Parts[slices.IndexFunc(follower.Parts, func(p part.Named) bool { return p.Name == "scheduler" })].Part.(*scheduler.Scheduler)
		for want, req := range map[string]*rpc.DeriveRequest{
			"it finds nothing due":                       {Window: "w", Time: f.now().UnixNano()},
			"its clock differs from the leader's by 1m1": {Window: "w", Time: f.hour(1).UnixNano()},
			"nothing due":                                {Execution: f.runID("w", 1), Time: f.now().UnixNano()},
		} {
			req.Stamp = follower.Stamp().UnixNano()
			if _, err := signer.Sign(t.Context(), identity.Peer{}, req); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("Sign(%+v) = %v, want %q", req, err, want)
			}
		}

		// A leader whose clock is more than a minute ahead steps down.
		f.skew(leader, time.Until(f.now())+55*time.Second)
		f.sleepUntil(f.hour(1).Add(-5 * time.Second))
		if runs := f.history(""); len(runs) > 0 || f.leader() != leader {
			t.Fatalf("before the due time, %s leads after %s, with the runs %+v", f.leader(), leader, runs)
		}
		const obstacle = "did not sign: by its clock the window is due in"
		f.cred.Addresses = []string{f.addr(leader)}
		stuck := f.warning(warning.WindowStuck.Code)
		if t.Log(stuck); !strings.Contains(stuck, obstacle) {
			t.Errorf("want a warning with %q", obstacle)
		}
		f.cred.Addresses = []string{f.addr("n1"), f.addr("n2"), f.addr("n3")}
		f.expectOnEveryHost(f.runID("w", 1))
		t.Log(f.expect(f.runID("short", 1), fleet.ExecutionMissed, obstacle).Reason)
		if got := f.warning(warning.WindowStuck.Code); got != "" {
			t.Errorf("warning after the run: %q", got)
		}

		f.jumpTo(f.hour(2).Add(-30 * time.Second))
		f.skew(leader, time.Until(f.now())+10*time.Minute)
		f.expectOnEveryHost(f.runID("w", 2))
		f.checkNothingElseRan()
	})
}

func TestWindowCannotRun(t *testing.T) {
	t.Parallel()
	withWindows(t, 1, 0, simulationOptions{}, func(f *windowFleet) {
		parameter := client.Change{DefineItem: fleet.DefineItem{Name: "/script", Attributes: map[string]string{"Type": "String"}}, Content: []byte("true")}
		f.define("Parameter", parameter)
		f.define("Document", client.Change{DefineItem: fleet.DefineItem{Name: "tidy"}, Content: []byte(
			`{"schemaVersion":"2.2","mainSteps":[{"action":"aws:runShellScript","name":"run","inputs":{"runCommand":["echo {{ssm:/script}}"]}}]}`)})
		f.put("w", hourlyWindow(fleet.WindowTask{Name: "only", Document: "tidy", FollowDocuments: true}))
		if got := f.warning(warning.WindowCannotRun.Code); got != "" {
			f.t.Errorf("warning about a valid window: %q", got)
		}
		f.remove("Parameter", "/script")
		if got := f.warning(warning.WindowCannotRun.Code); !strings.Contains(got, "/script") {
			f.t.Errorf("warning without the parameter: %q", got)
		}
		f.approach(1)
		f.expect(f.runID("w", 1), fleet.ExecutionFailed, "/script")
		parameter.Expect = 2
		f.define("Parameter", parameter)
		if got := f.warning(warning.WindowCannotRun.Code); got != "" {
			f.t.Errorf("warning after the parameter is back: %q", got)
		}
	})
}

func TestIdleWindowsAddNoLogEntries(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	withWindows(t, 3, 0, simulationOptions{}, func(f *windowFleet) {
		fsm := f.nodes[f.awaitLeader("")].raftMember().FSM
		addedInAMinute := func() uint64 {
			before := fsm.Applied()
			time.Sleep(time.Minute)
			return fsm.Applied() - before
		}
		time.Sleep(20 * time.Second)
		without := addedInAMinute()
		f.define(fleet.WindowType, ManyWindows(f.t, 500, hourly)...)
		f.jumpTo(f.hour(1).Add(-2 * time.Minute))
		if with := addedInAMinute(); with != without {
			f.t.Errorf("a minute added %d log entries with windows, and %d without", with, without)
		}
	})
}
