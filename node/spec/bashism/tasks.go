package bashism

// This file handles the scripts of windows and associations.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// patchHooks are the parameters of a patch task that hold scripts.
var patchHooks = []string{"Before", "After", "Health"}

// MapScripts returns a copy of a task in which change has replaced the lines of each script.
// The parameters of documents and runbooks are not scripts.
func MapScripts(task fleet.WindowTask, change func(lines []string) []string) fleet.WindowTask {
	if task.Script != "" {
		task.Script = strings.Join(change([]string{task.Script}), "\n")
	}
	if task.Patch == "" {
		return task
	}

	task.Parameters = maps.Clone(task.Parameters)
	for _, hook := range patchHooks {
		if lines := task.Parameters[hook]; len(lines) > 0 {
			task.Parameters[hook] = change(lines)
		}
	}
	return task
}

func scriptsOf(task fleet.WindowTask) (scripts [][]string) {
	MapScripts(task, func(lines []string) []string {
		scripts = append(scripts, lines)
		return lines
	})
	return scripts
}

func choosesShell(task fleet.WindowTask) bool {
	shell := task.Parameters["shell"]
	return len(shell) > 0 && shell[0] != "auto"
}

// SwitchTask applies Switch to the new scripts of a task. A script that one of the stored tasks
// already has stays as it is stored, so that applying an unchanged file starts no rollout.
func SwitchTask(task fleet.WindowTask, stored []fleet.WindowTask) fleet.WindowTask {
	var known [][]string
	for _, old := range stored {
		if choosesShell(old) == choosesShell(task) {
			known = append(known, scriptsOf(old)...)
		}
	}

	return MapScripts(task, func(lines []string) []string {
		for _, old := range known {
			if slices.EqualFunc(old, lines, equalAsTyped) {
				return old
			}
		}
		if choosesShell(task) {
			return lines
		}
		return SwitchLines(lines)
	})
}

// equalAsTyped ignores the preamble anywhere, because a script with arguments has it inside a wrapper.
func equalAsTyped(a, b string) bool {
	return strings.Replace(a, preamble, "", 1) == strings.Replace(b, preamble, "", 1)
}

// TypedTask undoes SwitchTask.
func TypedTask(task fleet.WindowTask) fleet.WindowTask {
	if choosesShell(task) {
		return task
	}
	return MapScripts(task, TypedLines)
}

// Warnings reports the scripts of tasks that have bash syntax but run with /bin/sh. what names
// their window or association.
func Warnings(what string, tasks []fleet.WindowTask) (warnings []fleet.Warning) {
	for _, task := range tasks {
		if choosesShell(task) {
			continue
		}

		where := what
		if len(tasks) > 1 {
			where += ": task " + task.Name
		}
		for _, lines := range scriptsOf(task) {
			if found := Find(strings.Join(lines, "\n")); found != "" {
				warnings = append(warnings, fleet.Warning{
					Message: fmt.Sprintf("%s: /bin/sh may misread the bash syntax %q", where, found),
					Remedy:  "start the script with the line #!/bin/bash, and store it again",
				})
			}
		}
	}
	return warnings
}
