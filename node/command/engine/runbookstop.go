package engine

// This file decides when and how the run of a runbook stops early. r.book has the steps as they were
// written, and r.e is the record of the run. Its starter is the operator who started it.
//
// Stopping a run interrupts its current step, and continues at that step's onCancel, if any. Two
// kinds of step survive a stop, unless it is forced:
//   - A step that the runbook marks as Cleanup, or that is part of a rollback (rollback.go). It is
//     recorded as Protected, and the stop waits for it.
//   - A step that starts after the stop. It is recorded as Cleanup and, unless it is also
//     protected, must end within cleanupTime.
//
// Run.Stopping is the time at which a stop took effect, or 0.

import (
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/state"
)

// startsStopping reports whether a stop takes effect now.
func (r *runbookRun) startsStopping() bool {
	if r.e.Run.Stopping != 0 {
		return false
	}
	mustStop := stopReason(r.View, &r.e) != "" || r.mustStopForStarter()
	return mustStop && !r.atCleanupStep()
}

// stopReason describes why an execution was stopped, or returns "" if it was not. A child run
// does not wait for its parent's record of a stop, which a leader could withhold. Like a host,
// a child run that has started finishes even if its window is stopped.
func stopReason(v state.View, e *fleet.Execution) string {
	by := v.StoppedBy(e.ID)
	if v.ForceStopped(e.ID) {
		return "stopped by " + string(by) + " without cleanup"
	}
	if by != "" {
		return "stopped by " + string(by)
	}

	parent := v.Execution(e.Parent())
	if parent == nil {
		return ""
	}
	if stopsWithParent(v, e, parent) {
		return "run " + parent.ID[:8] + ", which started it, was stopped"
	}
	if parent.Steps[e.Run.Step].Cancelled {
		return "the step of run " + parent.ID[:8] + " that started it timed out"
	}
	return ""
}

// stopsWithParent reports whether the parent of a child run was stopped, and the stop extends to the child.
func stopsWithParent(v state.View, child *fleet.Execution, parent *state.Execution) bool {
	if child.Run.Step >= len(parent.Steps) {
		return true // possible only in a forged snapshot
	}
	parentIsRunbook := parent.Run != nil
	if !parentIsRunbook || stopReason(v, &parent.Execution) == "" {
		return false
	}
	return !parent.Steps[child.Run.Step].SurvivesStop() || isForceStopped(v, child)
}

// mustStopForStarter reports whether a run stops because its starter has expired or logged out. Unlike a
// stop by an operator, it lets a command or child run finish first.
func (r *runbookRun) mustStopForStarter() bool {
	if !r.outlivedStarter() {
		return false
	}
	if i, open := r.openStep(); open {
		return r.e.Steps[i].Command == "" && r.e.Steps[i].Children == nil
	}
	return r.e.Run.Next != "" // a run without another step ends normally
}

// outlivedStarter reports whether the run's operator has expired or logged out, so that it may
// only clean up (state.CleanupGrace). It is false for a run that an ancestor's cleanup step started.
func (r *run) outlivedStarter() bool {
	if r.broken != nil || r.owner == nil || !r.owner.Over(r.in.Stamp) {
		return false
	}
	for e := range r.Lineage(&r.e) {
		parent := r.Execution(e.Parent())
		if parent != nil && e.Run.Step < len(parent.Steps) && parent.Steps[e.Run.Step].SurvivesStop() {
			return false
		}
	}
	return true
}

// isForceStopped reports whether a run or one of its ancestors was stopped without cleanup.
func isForceStopped(v state.View, e *fleet.Execution) bool {
	for run := range v.Lineage(e) {
		if v.ForceStopped(run.ID) {
			return true
		}
	}
	return false
}

// atCleanupStep reports whether a stop must wait for the step that is running or about to start.
func (r *runbookRun) atCleanupStep() bool {
	if r.book == nil {
		return false
	}
	s := r.book.Step(r.e.Run.Next)
	return s != nil && r.isProtected(s) && !isForceStopped(r.View, &r.e)
}

// survivesStop reports whether a step continues if its execution is stopped.
func (r *run) survivesStop(step *fleet.ExecutionStep) bool {
	return step.SurvivesStop() && !isForceStopped(r.View, &r.e)
}

// goToOnCancel makes a stopped run continue with the onCancel step of its last step, if there is one.
func (r *runbookRun) goToOnCancel() {
	r.closeLoops(nil, fleet.ExecutionCancelled)

	var next *runbook.Step
	if n := len(r.e.Steps); n > 0 {
		next = r.book.Step(r.e.Steps[n-1].Task).OnCancel
	}
	r.goTo(next)
}

func (r *runbookRun) endStoppedRun() {
	status := fleet.ExecutionCancelled
	reason := stopReason(r.View, &r.e)
	stoppedForStarter := reason == "" // no operator or parent stopped it, so mustStopForStarter did
	if stoppedForStarter {
		status = fleet.ExecutionFailed
		reason = "it stopped early, because the operator who started it expired or logged out"
	}

	// Checks and notifications ignore a cancelled run, so a stop must not hide an earlier failure.
	if r.e.Run.Failure != "" {
		status = r.e.Run.Failure
	}
	r.endRun(status, strings.TrimSuffix(reason+"; "+r.e.Reason, "; "))
}
