package folder

// This file converts the tasks of a maintenance window to the form in which they are written to a
// file. It omits the values that tasksOf restores by default when it reads that file.

import (
	"fleet/node/fleet"
	"fleet/node/spec/bashism"
	"fleet/node/spec/window"
)

// writtenTask is the file representation of a task.
type writtenTask struct {
	fleet.WindowTask
	Priority    *int            `json:"Priority,omitempty"`
	Parameters  map[string]any  `json:"Parameters,omitempty"`
	Targets     []writtenTarget `json:"Targets,omitempty"`
	Canary      *int            `json:"Canary,omitempty"`
	CanaryHosts *writtenTarget  `json:"CanaryHosts,omitempty"`
	Like        *writtenTarget  `json:"Like,omitempty"`
	Via         *writtenTarget  `json:"Via,omitempty"`
}

func writtenTasks(tasks []fleet.WindowTask) []writtenTask {
	inOrder := true
	for i := range tasks {
		inOrder = inOrder && tasks[i].Priority == i+1
	}

	written := make([]writtenTask, len(tasks))
	for i := range tasks {
		// A script with bash syntax may have been switched to bash. Write it as its author typed it.
		t := bashism.TypedTask(tasks[i])
		written[i] = writtenTaskOf(&t)
		if !inOrder { // otherwise tasksOf derives the same priorities from the order
			written[i].Priority = &t.Priority
		}
	}
	return written
}

// writtenTaskOf converts everything except the task's priority and pins.
func writtenTaskOf(t *fleet.WindowTask) writtenTask {
	w := writtenTask{WindowTask: *t, Targets: writtenTargets(t.Targets...), Parameters: map[string]any{}}
	w.Pinned = nil

	others := map[string]*writtenTarget{}
	for field, hosts := range window.OtherHosts(t) {
		others[field] = &writtenTargets(*hosts)[0]
	}
	w.CanaryHosts = others["CanaryHosts"]
	w.Like = others["Like"]
	w.Via = others["Via"]

	// Write even a zero if readTask would otherwise default to one canary.
	canaryByDefault := isPatchInstall(t) && t.CanaryHosts == nil
	if t.Canary != 0 || canaryByDefault {
		w.Canary = &t.Canary
	}

	for name, values := range t.Parameters {
		if len(values) == 1 {
			w.Parameters[name] = values[0]
		} else {
			w.Parameters[name] = append([]string{}, values...) // an empty list must not become null
		}
	}
	return w
}
