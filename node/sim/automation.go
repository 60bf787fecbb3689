package sim

// This file builds maintenance windows and runbooks, and reads their history.

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/window"
)

// Schedules for windows and associations.
const (
	Hourly  = "cron(0 * * * ? *)"
	Nightly = "cron(0 2 * * ? *)"
)

// HourlyWindow returns a window that runs tasks on all hosts, in order. Its cutoff is at half past.
// A task without a document runs a script.
func HourlyWindow(tasks ...fleet.WindowTask) *fleet.Window {
	for i := range tasks {
		tasks[i].Priority = i
		if tasks[i].Document == "" {
			tasks[i].Script = "true"
		}
	}
	return &fleet.Window{Schedule: Hourly, Duration: "40m", Cutoff: "10m", Targets: []fleet.WindowTarget{{All: true}}, Tasks: tasks}
}

// ManyWindows returns n different windows with two tasks each, for Define.
func ManyWindows(tb testing.TB, n int, schedule string) (changes []client.Change) {
	tb.Helper()
	for i := range n {
		w := HourlyWindow(fleet.WindowTask{Name: "first"}, fleet.WindowTask{Name: "second"})
		w.Description, w.Schedule = fmt.Sprint("window ", i), schedule
		changes = append(changes, newWindow(tb, fmt.Sprint("w", i), w))
	}
	return changes
}

// CreateWindow stores the first version of a window.
func (f *Fleet) CreateWindow(name string, w *fleet.Window) {
	f.T.Helper()
	f.Define(fleet.WindowType, newWindow(f.T, name, w))
}

func newWindow(tb testing.TB, name string, w *fleet.Window) client.Change {
	tb.Helper()
	content, err := window.Encode(w)
	if err != nil {
		tb.Fatalf("cannot encode the window %s: %v", name, err)
	}
	return client.Change{DefineItem: fleet.DefineItem{Name: name}, Content: content}
}

// Executions returns the runs of a window or runbook, newest first. The name "" selects all.
func (f *Fleet) Executions(name string) []fleet.ExecutionView {
	f.T.Helper()
	var result fleet.DescribeExecutionsResult
	f.Call("DescribeExecutions", fleet.DescribeExecutionsRequest{Name: name, MaxResults: 200}, &result)
	return result.Executions
}

// Runbook returns a new runbook for Define. Each step is one line of YAML.
func Runbook(name string, steps ...string) client.Change {
	content := "schemaVersion: '0.3'\nmainSteps:\n- " + strings.Join(steps, "\n- ") + "\n"
	return client.Change{DefineItem: fleet.DefineItem{Name: name}, Content: []byte(content)}
}

// ShellStep returns a step that runs a script on a host.
func ShellStep(name, host, script string) string {
	return fmt.Sprintf("{name: %s, action: 'aws:runCommand', inputs: {DocumentName: AWS-RunShellScript, InstanceIds: [%q], Parameters: {commands: [%q]}}}", name, host, script)
}
