package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/window"
	"fleet/raftfsm"
)

// windowFleet is a simulation with maintenance windows. Simulating an idle hour is expensive,
// so tests set all clocks forward to shortly before each run.
type windowFleet struct {
	*simulation
	midnight time.Time
}

const hourly = "cron(0 * * * ? *)"

func withWindows(t *testing.T, voters, agents int, o simulationOptions, test func(f *windowFleet)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &windowFleet{newSimulationWith(t, voters, agents, o), time.Now().Truncate(24 * time.Hour)}
		defer f.stopAll()
		test(f)
	})
}

// hourlyWindow returns a window that runs tasks on all hosts, in order. Its cutoff is at half past.
func hourlyWindow(tasks ...fleet.WindowTask) *fleet.Window {
	for i := range tasks {
		tasks[i].Priority = i
		if tasks[i].Document == "" {
			tasks[i].Script = "true"
		}
	}
	return &fleet.Window{Schedule: hourly, Duration: "40m", Cutoff: "10m", Targets: []fleet.WindowTarget{{All: true}}, Tasks: tasks}
}

// ManyWindows returns n different windows with two tasks each. Benchmarks use it too.
func ManyWindows(tb testing.TB, n int, schedule string) (changes []client.Change) {
	tb.Helper()
	for i := range n {
		w := hourlyWindow(fleet.WindowTask{Name: "first"}, fleet.WindowTask{Name: "second"})
		w.Description, w.Schedule = fmt.Sprint("window ", i), schedule
		content, err := window.Encode(w)
		if err != nil {
			tb.Fatal(err)
		}
		changes = append(changes, client.Change{DefineItem: fleet.DefineItem{Name: fmt.Sprint("w", i)}, Content: content})
	}
	return changes
}

// StateMachine returns the state machine of a voter, for benchmarks.
func (n *Node) StateMachine() *raftfsm.FSM { return n.raftMember().FSM }

func (f *windowFleet) now() time.Time { return f.clock(operators)() }

func (f *windowFleet) hour(n int) time.Time { return f.midnight.Add(time.Duration(n) * time.Hour) }

func (f *windowFleet) jumpTo(t time.Time) { f.advanceClocks(t.Sub(f.now())) }

func (f *windowFleet) sleepUntil(t time.Time) { time.Sleep(t.Sub(f.now())) }

// approach jumps to shortly before an hour, leaving time for one heartbeat from every host.
func (f *windowFleet) approach(hour int) { f.jumpTo(f.hour(hour).Add(-20 * time.Second)) }

// call uses a new client, because tests crash voters and move clocks.
func (f *windowFleet) call(operation string, req, resp any) {
	f.t.Helper()
	c := f.client()
	defer c.Close()
	f.mustCall(c, operation, req, resp)
}

func (f *windowFleet) define(typ string, changes ...client.Change) {
	f.t.Helper()
	c := f.client()
	defer c.Close()
	if _, err := c.Define(f.t.Context(), typ, changes); err != nil {
		f.t.Fatal(err)
	}
}

func (f *windowFleet) put(name string, w *fleet.Window) {
	f.t.Helper()
	content, err := window.Encode(w)
	if err != nil {
		f.t.Fatal(err)
	}
	f.define(fleet.WindowType, client.Change{DefineItem: fleet.DefineItem{Name: name}, Content: content})
}

func (f *windowFleet) remove(typ, name string) {
	f.t.Helper()
	f.define(typ, client.Change{DefineItem: fleet.DefineItem{Name: name, Expect: 1, Remove: true}})
}

// history returns the runs of a window, or of all windows, newest first.
func (f *windowFleet) history(name string) []fleet.ExecutionView {
	f.t.Helper()
	var result fleet.DescribeExecutionsResult
	f.call("DescribeExecutions", fleet.DescribeExecutionsRequest{Name: name, MaxResults: 200}, &result)
	return result.Executions
}

func (f *windowFleet) runID(name string, hour int) string {
	return fleet.ScheduledID(f.cred.Fleet, name, f.hour(hour).UnixNano())
}

// awaitRecord waits until the leader has a record of a run that satisfies cond.
func (f *windowFleet) awaitRecord(id string, cond func(*fleet.Execution) bool) (run fleet.ExecutionView) {
	f.t.Helper()
	f.wait(5*time.Minute, "run "+id+" makes progress", func() bool {
		leader := f.nodes[f.leader()]
		if leader == nil || leader.voter.Load() == nil {
			return false
		}
		e := leader.voter.Load().Store().Execution(id)
		return e != nil && cond(&e.Execution)
	})
	var result fleet.DescribeExecutionsResult
	f.call("DescribeExecutions", fleet.DescribeExecutionsRequest{ExecutionId: id}, &result)
	return result.Executions[0]
}

// firstCommand waits until a run has sent a command, and returns it.
func (f *windowFleet) firstCommand(id string) fleet.CommandID {
	f.t.Helper()
	return f.awaitRecord(id, func(e *fleet.Execution) bool { return len(e.Steps) > 0 }).Steps[0].CommandId
}

// ended waits for a run to end, and checks the invariants: no host ran a task twice or outside
// the window, and the reported counts match the processes that started. Clocks must not have
// jumped since the tasks started.
func (f *windowFleet) ended(id string) fleet.ExecutionView {
	f.t.Helper()
	run := f.awaitRecord(id, func(e *fleet.Execution) bool { return !e.Open() })
	for _, step := range run.Steps {
		if begun := f.begun(step.CommandId); begun < step.Hosts.Succeeded || begun > step.Hosts.Succeeded+step.Hosts.Failed {
			f.t.Errorf("%d hosts ran the step %+v", begun, step)
		}
		for name := range f.hosts {
			if n := f.timesRun(run, step.Task, name); n > 1 {
				f.t.Errorf("%s ran task %s %d times: %+v", name, step.Task, n, run)
			}
			at, n := f.ranAt(step.CommandId, name)
			if at = at.Add(time.Until(f.now())); n > 0 && (at.Before(timeOf(run.Due)) || !at.Before(timeOf(run.StartBy))) {
				f.t.Errorf("%s started task %s at %s, outside %s to %s", name, step.Task, at, timeOf(run.Due), timeOf(run.StartBy))
			}
		}
	}
	return run
}

// expect calls ended, and requires the given status and a reason that contains the given text.
func (f *windowFleet) expect(id string, status fleet.ExecutionStatus, reason string) fleet.ExecutionView {
	f.t.Helper()
	run := f.ended(id)
	if run.Status != status || !strings.Contains(run.Reason, reason) {
		f.t.Errorf("got %+v, want status %s and reason %q", run, status, reason)
	}
	return run
}

// timesRun counts the processes that a host started for a task.
func (f *windowFleet) timesRun(run fleet.ExecutionView, task, host string) (n int) {
	for _, step := range run.Steps {
		if step.Task == task {
			n += f.ran(step.CommandId, host)
		}
	}
	return n
}

// checkNothingElseRan requires that every process ran once, for a step in the history.
func (f *windowFleet) checkNothingElseRan() (processes int) {
	f.t.Helper()
	listed := map[string]bool{}
	for _, run := range f.history("") {
		for _, step := range run.Steps {
			listed[string(step.CommandId)] = true
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for key, n := range f.runs {
		if command, _, _ := strings.Cut(key, " "); n != 1 || !listed[command] {
			f.t.Errorf("%s ran %d times; in the history: %t", key, n, listed[command])
		}
	}
	return len(f.runs)
}

// warning returns the message of a warning in the fleet's status, or "".
func (f *windowFleet) warning(code string) string {
	f.t.Helper()
	var status fleet.GetStatusResult
	f.call("GetStatus", fleet.GetStatusRequest{}, &status)
	return messageOf(status.Warnings, code)
}

func messageOf(warnings []fleet.Warning, code string) string {
	if i := slices.IndexFunc(warnings, func(w fleet.Warning) bool { return w.Code == code }); i >= 0 {
		return warnings[i].Message
	}
	return ""
}

func timeOf(i fleet.Instant) time.Time { return time.Unix(0, i.Nanos()) }
