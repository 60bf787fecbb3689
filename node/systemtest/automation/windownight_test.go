package automation

import (
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/warning"
)

// isolateAt isolates the leader when the nth execution record from now reaches a failpoint,
// and returns the leader's name.
func isolateAt(f *sim.Fleet, point failpoint.Point, n int32) string {
	f.T.Helper()
	var count atomic.Int32
	struck := make(chan string, 1)
	f.OnFailpoint(func(name string, p failpoint.Point, id fleet.CommandID) {
		if p == point && id == "" && count.Add(1) == n {
			f.Net.Isolate(f.Hosts[name])
			struck <- name
		}
	})
	defer f.OnFailpoint(nil)

	select {
	case name := <-struck:
		return name
	case <-time.After(3 * time.Minute):
		f.T.Fatalf("record %d did not reach %s in 3m, want the leader isolated there", n, point)
		return ""
	}
}

// replaceLeader waits until an isolated leader is replaced, and brings it back, perhaps restarted.
func replaceLeader(f *sim.Fleet, r *rand.Rand, old string) {
	restart := r.IntN(2) == 0
	if restart {
		f.Crash(old)
	}

	f.AwaitLeaderOtherThan(old)
	time.Sleep(time.Duration(r.IntN(5000)) * time.Millisecond)
	f.Net.HealAll()
	if restart {
		f.Start(old)
	}
}

// expectOnEveryHost requires that every host that is up ran every task of a run. A host that was
// restarted at that moment may report Interrupted instead.
func expectOnEveryHost(f *sim.Fleet, id string) fleet.ExecutionView {
	f.T.Helper()
	run := awaitRunEnd(f, id)

	tasks := map[string]int{}
	for _, step := range run.Steps {
		if step.CommandId == "" {
			f.T.Fatalf("got %+v, want a command for every step", run)
		}
		_, states := f.AwaitCommand(step.CommandId)
		tasks[step.Task] += len(states)
		for name, s := range states {
			runs := f.TimesRun(step.CommandId, name)
			if s != fleet.Interrupted && (s != fleet.Success || runs != 1) {
				f.T.Errorf("task %s is %s on %s after %d runs, want Success after one, or Interrupted: %+v", step.Task, s, name, runs, run)
			}
		}
	}

	for task, hosts := range tasks {
		if hosts != len(f.Nodes) {
			f.T.Errorf("task %s was sent to %d hosts, want %d: %+v", task, hosts, len(f.Nodes), run)
		}
	}
	if len(tasks) == 0 {
		f.T.Errorf("got %+v, want at least one step", run)
	}
	return run
}

// TestWindowsThroughANight disturbs the quorum at every hour. Each run happens once on each
// host, or the history says why not.
func TestWindowsThroughANight(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	r := sim.Random(t)
	sim.Run(t, 3, 2, sim.Options{}, func(f *sim.Fleet) {
		t, windows := f.T, []string{"canary", "paced"}
		f.CreateWindow("canary", sim.HourlyWindow(fleet.WindowTask{Name: "only", Canary: 1}))
		f.CreateWindow("paced", sim.HourlyWindow(fleet.WindowTask{Name: "first", MaxConcurrency: "3"}, fleet.WindowTask{Name: "second"}))

		// In each of the first six hours, the leader is lost at another point of the runs.
		hour := 0
		around := func(offset time.Duration) func() string {
			return func() string {
				f.SleepUntil(f.Hour(hour).Add(offset))
				leader := f.AwaitLeader()
				f.Net.Isolate(f.Hosts[leader])
				return leader
			}
		}
		// Each hour has six records: two start a run, two start its second step, and two end it.
		for _, fault := range []struct {
			when    string
			isolate func() string
		}{
			{"before the due time", around(-time.Duration(r.IntN(2000)) * time.Millisecond)},
			{"while it asks for a signature", around(time.Duration(r.IntN(4000)) * time.Microsecond)},
			{"between signature and commit", func() string { return isolateAt(f, failpoint.Propose, 1+r.Int32N(2)) }},
			{"after the commit", func() string { return isolateAt(f, failpoint.Committed, 1+r.Int32N(2)) }},
			{"between steps", func() string { return isolateAt(f, failpoint.Propose, 3) }},
			{"at a later record", func() string { return isolateAt(f, failpoint.Committed, 3+r.Int32N(3)) }},
		} {
			hour++
			f.JumpBeforeHour(hour)
			replaceLeader(f, r, fault.isolate())
			for _, name := range windows {
				run := expectOnEveryHost(f, scheduledRunID(f, name, hour))
				took := sim.TimeOf(run.Ended).Sub(f.Hour(hour)).Round(time.Second)
				t.Logf("%02d:00 leader lost %s: %s %s after %s", hour, fault.when, name, run.Status, took)
			}
		}

		loseQuorum := func() {
			f.Crash("n1")
			f.Crash("n2")
			time.Sleep(5 * time.Second)
		}
		regainQuorum := func(until time.Time) {
			f.JumpTo(until)
			f.Start("n1")
			f.Start("n2")
		}

		// The quorum is lost until after the cutoff of 08:00. One record covers both missed runs.
		loseQuorum()
		f.JumpTo(f.Hour(7).Add(5 * time.Minute))
		stuck := sim.WarningMessage(f.Nodes["n3"].LocalStatus().Warnings, warning.WindowStuck.Code)
		if want := "its scheduled time has passed"; !strings.Contains(stuck, want) {
			t.Errorf("a voter that does not lead warns %q, want %q", stuck, want)
		}
		regainQuorum(f.Hour(8).Add(45 * time.Minute))
		for _, name := range windows {
			run := expectRun(f, scheduledRunID(f, name, 8), fleet.ExecutionMissed, "also covers the run before it")
			if want := "the fleet had no quorum, or the clocks were changed"; !strings.HasSuffix(run.Reason, want) {
				t.Errorf("a missed run has the reason %q, want it to end with %q", run.Reason, want)
			}
			t.Logf("07:00 and 08:00 without a quorum: %s %s: %s", name, run.Status, run.Reason)
		}
		if got := f.Warning(warning.WindowMissed.Code); !strings.Contains(got, "window canary missed its last run") {
			t.Errorf("after a missed run: got the warning %q, want one that canary missed its last run", got)
		}

		// The quorum returns before the cutoff, so the runs start late.
		loseQuorum()
		regainQuorum(f.Hour(9).Add(20 * time.Minute))
		for _, name := range windows {
			run := expectOnEveryHost(f, scheduledRunID(f, name, 9))
			late := sim.TimeOf(run.Started).Sub(f.Hour(9)).Round(time.Second)
			t.Logf("09:00 without a quorum until 09:20: %s %s, started %s late", name, run.Status, late)
		}
		if got := f.Warning(warning.WindowMissed.Code); got != "" {
			t.Errorf("after a late run: got the warning %q, want none", got)
		}

		// The first step is committed, but no host gets it before the cutoff.
		f.JumpBeforeHour(10)
		isolateAt(f, failpoint.Committed, 1)
		loseQuorum()
		regainQuorum(f.Hour(10).Add(31 * time.Minute))
		f.Net.HealAll()
		expectRun(f, scheduledRunID(f, "paced", 10), fleet.ExecutionMissed, "")
		run := awaitRunEnd(f, scheduledRunID(f, "canary", 10))
		if run.Status == fleet.ExecutionSuccess || len(run.Steps) == 0 {
			t.Errorf("interrupted until after the cutoff: got %+v, want a step and no Success", run)
		} else if n := f.TotalRuns(run.Steps[0].CommandId); n > 0 {
			t.Errorf("%d hosts started after the cutoff, want 0: %+v", n, run)
		}
		t.Logf("10:00 quorum lost after the first commit until 10:31: canary %s: %s", run.Status, run.Reason)

		for _, name := range windows {
			if runs := f.Executions(name); len(runs) != 9 {
				t.Errorf("%s has %d records for 10 hours, want 9: %+v", name, len(runs), runs)
			}
		}
		t.Logf("%d processes, each once", checkNothingElseRan(f))
	})
}
