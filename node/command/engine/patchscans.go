package engine

// Nothing here is part of a record. It lets the leader find the hosts that a window did not scan.

import (
	"slices"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// ScansPatches reports whether a task scans for missing patches.
func ScansPatches(task *fleet.WindowTask) bool {
	name, _ := fleet.CutSelector(document.NameOf(task.Document))
	return task.Patch == fleet.PatchScan || (document.Patches(name) && slices.Contains(task.Parameters["Operation"], fleet.PatchScan))
}

// ScanCommands returns the commands of a window run's scan tasks, and the hosts of those tasks that
// were not sent one, according to the current labels.
func ScanCommands(v state.View, e *state.Execution) (commands []*fleet.Command, unsent []*fleet.Node) {
	r := newAnyRun(&run{View: v, e: e.Execution, in: Input{Stamp: e.Stamp}})
	r.load()

	for _, task := range r.tasks() {
		if !ScansPatches(&task) {
			continue
		}
		for _, step := range e.Steps {
			if c := v.Command(step.Command); c != nil && step.Task == task.Name {
				commands = append(commands, c)
			}
		}
		unsent = append(unsent, r.unsentHosts(e, &task)...)
	}
	return commands, unsent
}
