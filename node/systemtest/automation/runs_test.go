package automation

// This file waits for the runs of windows and runbooks, and checks what holds for every run.

import (
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/sim"
)

// removeDefinition removes a definition that has one version.
func removeDefinition(f *sim.Fleet, typ, name string) {
	f.T.Helper()
	f.Define(typ, client.Change{DefineItem: fleet.DefineItem{Name: name, Expect: 1, Remove: true}})
}

// startWindowNow starts a run of a window by hand, and returns its ID.
func startWindowNow(f *sim.Fleet, name string) string {
	f.T.Helper()
	var started fleet.SignalExecutionResult
	f.Call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalStart, Type: fleet.WindowType, Name: name}, &started)
	return started.ExecutionId
}

// scheduledRunID returns the ID of a window's run that is due at f.Hour(hour).
func scheduledRunID(f *sim.Fleet, name string, hour int) string {
	return fleet.ScheduledID(f.Credential.Fleet, name, f.Hour(hour).UnixNano())
}

// awaitRecord waits until the leader has a record of a run that satisfies cond.
func awaitRecord(f *sim.Fleet, id string, cond func(*fleet.Execution) bool) (run fleet.ExecutionView) {
	f.T.Helper()
	f.Await(5*time.Minute, "run "+id+" makes progress", func() bool {
		leader := f.Nodes[f.Leader()]
		if leader == nil || leader.Voter() == nil {
			return false
		}
		e := leader.Voter().Store().Execution(id)
		return e != nil && cond(&e.Execution)
	})

	var result fleet.DescribeExecutionsResult
	f.Call("DescribeExecutions", fleet.DescribeExecutionsRequest{ExecutionId: id}, &result)
	return result.Executions[0]
}

// firstCommand waits until a run has sent a command, and returns it.
func firstCommand(f *sim.Fleet, id string) fleet.CommandID {
	f.T.Helper()
	return awaitRecord(f, id, func(e *fleet.Execution) bool { return len(e.Steps) > 0 }).Steps[0].CommandId
}

// awaitRunEnd waits for a run to end, and checks the invariants: no host ran a task twice or outside
// the window, and the reported counts match the processes that started. Clocks must not have
// jumped since the tasks started.
func awaitRunEnd(f *sim.Fleet, id string) fleet.ExecutionView {
	f.T.Helper()
	run := awaitRecord(f, id, func(e *fleet.Execution) bool { return !e.Open() })

	for _, step := range run.Steps {
		if begun := f.TotalRuns(step.CommandId); begun < step.Hosts.Succeeded || begun > step.Hosts.Succeeded+step.Hosts.Failed {
			f.T.Errorf("%d hosts ran the step %+v, want all that succeeded and at most those that failed too", begun, step)
		}

		for name := range f.Hosts {
			if n := timesTaskRan(f, run, step.Task, name); n > 1 {
				f.T.Errorf("%s ran task %s %d times, want at most once: %+v", name, step.Task, n, run)
			}

			at, n := f.LastRun(step.CommandId, name)
			at = at.Add(time.Until(f.Now())) // from virtual time to the fleet's clocks
			due, cutoff := sim.TimeOf(run.Due), sim.TimeOf(run.StartBy)
			if n > 0 && (at.Before(due) || !at.Before(cutoff)) {
				f.T.Errorf("%s started task %s at %s, want from %s to %s", name, step.Task, at, due, cutoff)
			}
		}
	}
	return run
}

// expectRun calls awaitRunEnd, and requires the given status and a reason that contains the given text.
func expectRun(f *sim.Fleet, id string, status fleet.ExecutionStatus, reason string) fleet.ExecutionView {
	f.T.Helper()
	run := awaitRunEnd(f, id)
	if run.Status != status || !strings.Contains(run.Reason, reason) {
		f.T.Errorf("got %+v, want status %s and reason %q", run, status, reason)
	}
	return run
}

// timesTaskRan counts the processes that a host started for a task.
func timesTaskRan(f *sim.Fleet, run fleet.ExecutionView, task, host string) (n int) {
	for _, step := range run.Steps {
		if step.Task == task {
			n += f.TimesRun(step.CommandId, host)
		}
	}
	return n
}

// checkNothingElseRan requires that every process ran once, for a step in the history.
func checkNothingElseRan(f *sim.Fleet) (processes int) {
	f.T.Helper()
	listed := map[string]bool{}
	for _, run := range f.Executions("") {
		for _, step := range run.Steps {
			listed[string(step.CommandId)] = true
		}
	}

	runs := f.AllRuns()
	for target, n := range runs {
		if inHistory := listed[string(target.Command)]; n != 1 || !inHistory {
			f.T.Errorf("%+v ran %d times (in the history: %t), want once and in the history", target, n, inHistory)
		}
	}
	return len(runs)
}
