package engine

// This file validates the tasks of a maintenance window without running them. It builds (binds) each
// task's request with the code of a real run, and discards the result. window.InField adds the name of a
// field to an error, and returns nil for nil.

import (
	"fleet/node/fleet"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Check reports why a task of a valid window would fail before it reaches a host: a missing
// document, parameter or baseline, or a permission that its owner lacks. Errors name the field.
func Check(v state.View, w *fleet.Window, owner *fleet.Operator) error {
	r := &taskRun{run: &run{View: v, owner: owner}, window: w}
	return r.check()
}

func (r *taskRun) check() error {
	for i := range r.window.Tasks {
		task := &r.window.Tasks[i]
		if err := r.checkTask(task); err != nil {
			return window.InField("task "+task.Name, err)
		}
	}
	return nil
}

func (r *taskRun) checkTask(task *fleet.WindowTask) error {
	if task.Runbook != "" {
		return r.checkRunbookTask(task)
	}

	b, err := r.bind(task, commandbuild.SamplePseudoParameters(task.Name))
	if err != nil {
		return err
	}
	if b.installs && task.CutoffBehavior == fleet.CancelTask {
		return window.InField("CutoffBehavior", fleet.Errorf(fleet.Invalid,
			"an installation cannot be cancelled at the cutoff: it could break the package database"))
	}

	if r.owner.Limited() {
		if err := r.checkHosts(b, r.untargetedHosts(task, b.need)); err != nil {
			return window.InField("Targets", err)
		}
	}

	// When a definition is validated, outside of any execution, also reject a task that is certain to
	// fail. This does not apply to associations that hosts run by themselves.
	startedByVoters := r.association == nil || b.installs
	isExecution := r.e.Type != ""
	if startedByVoters && !isExecution {
		if err := r.checkRunnable(task, b); err != nil {
			return err
		}
	}
	return window.InField("RunAs", entry.CheckRunAs(task.RunAs))
}

// WindowProblem is Check for a stored window. It also reports an owner who no longer exists.
func WindowProblem(v state.View, version *fleet.DefinitionVersion, stamp int64) error {
	w, err := window.Parse(v.DefinedContent(version.Content))
	if err != nil {
		return err
	}
	owner, err := v.ActiveOwner(version, stamp)
	if err != nil {
		return err
	}
	return Check(v, w, owner)
}

// CountTaskHosts returns how many hosts each task of a valid window selects for its owner.
func CountTaskHosts(v state.View, w *fleet.Window, owner *fleet.Operator) map[string]int {
	r := &taskRun{run: &run{View: v, owner: owner}, window: w}
	counts := map[string]int{}
	for i := range w.Tasks {
		task := &w.Tasks[i]
		counts[task.Name] = len(r.untargetedHosts(task, partialPermission(task)))
	}
	return counts
}
