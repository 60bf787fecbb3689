package engine

// This file runs the tasks of a maintenance window or rollout, in order of priority. A task has one
// step, or several if it tries canary hosts first or needs several rounds. Each step sends a command
// or starts child runs. No step starts after the cutoff, Execution.StartBy.
//
// Each call of advance computes the next record of an execution, r.e, which the voters then sign.
// An execution halts, and starts no new hosts, if an operator stops it, if it is broken (for example,
// its owner was removed), or if a rule in rollouthalt.go applies.

import (
	"cmp"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// haltCauses are the reasons, besides run.broken, why an execution halts.
type haltCauses struct {
	stoppedBy fleet.OperatorName // empty unless an operator has stopped it
	rejected  bool               // a host has rejected a rollout that tolerates no failure
	stalled   bool               // offline hosts hold up the next scheduled run of its association
}

// advance records the steps that have ended, and sends the next command or ends the execution.
func (r *taskRun) advance() {
	rollout := r.asAssociation() // its rules for halting apply to no other execution
	causes := haltCauses{
		stoppedBy: r.StoppedBy(r.e.ID),
		rejected:  rollout.failsByRejection(),
		stalled:   rollout.stallsSchedule(),
	}

	// Only the leader vouches that a host is offline, so that may end only an execution that has
	// halted in an earlier record.
	mode := awaitRunning
	if r.e.Halted && rollout.awaitsOnlyLostHosts() {
		mode = abandonRunning
	}
	if r.mustHalt(causes) {
		r.e.Halted = true
	}
	r.recordEndedSteps(mode)

	if pastCutoff := r.in.Time >= r.e.StartBy; pastCutoff {
		r.cancelStepsAtCutoff()
	} else {
		r.startDueTasks()
	}

	// Even a halted execution waits for the steps that it has started.
	isRunning := func(step fleet.ExecutionStep) bool { return !step.Status.Final() }
	if !slices.ContainsFunc(r.e.Steps, isRunning) {
		r.endTasks(causes)
	}
}

// mustHalt reports whether the execution must start no further hosts.
func (r *taskRun) mustHalt(causes haltCauses) bool {
	if causes.rejected && r.asAssociation().hasHostsToStart() {
		return true
	}
	return causes.stoppedBy != "" || causes.stalled || r.broken != nil
}

// startDueTasks starts steps until one sends a command, because a record carries at most one.
func (r *taskRun) startDueTasks() {
	for !r.e.Halted && r.command == nil {
		task := r.nextTask()
		if task == nil {
			return
		}
		r.startTaskStep(task)
	}
}

// cancelStepsAtCutoff cancels the running steps whose tasks ask for that. A package manager must not
// be interrupted, so an installation always continues.
func (r *taskRun) cancelStepsAtCutoff() {
	for i := range r.e.Steps {
		step := &r.e.Steps[i]
		if step.Status.Final() || step.Installs {
			continue
		}
		if r.task(step.Task).CutoffBehavior == fleet.CancelTask {
			step.Cancelled = true
		}
	}
}

// endTasks ends an execution that has no running step. The first case that applies gives the reason.
func (r *taskRun) endTasks(causes haltCauses) {
	switch {
	case causes.stoppedBy != "":
		r.finish(fleet.ExecutionCancelled, "stopped by "+string(causes.stoppedBy))
	case r.window == nil: // it was deleted
		r.finish(fleet.ExecutionCancelled, r.broken.Error())
	case r.e.Halted && causes.rejected && r.broken == nil:
		r.finish(fleet.ExecutionFailed, reasonRejected)
	case causes.stalled && r.broken == nil:
		r.finish(fleet.ExecutionFailed, reasonStalled)
	case r.e.Halted && r.association != nil:
		r.finish(fleet.ExecutionCancelled, cmp.Or(r.broken, errInterrupted).Error())
	case r.e.Halted && !r.isComplete():
		r.finish(fleet.ExecutionFailed, r.haltReason())
	default:
		r.finishWithWorstStep()
		if r.association != nil {
			r.asAssociation().activate()
		}
	}
}

// tasks returns the tasks in the order in which they run.
func (r *taskRun) tasks() []fleet.WindowTask {
	if r.window == nil {
		return nil
	}
	byPriority := func(a, b fleet.WindowTask) int { return cmp.Compare(a.Priority, b.Priority) }
	return slices.SortedStableFunc(slices.Values(r.window.Tasks), byPriority)
}

// task returns a task by name; it is empty if the window is gone.
func (r *taskRun) task(name string) fleet.WindowTask {
	for _, t := range r.tasks() {
		if t.Name == name {
			return t
		}
	}
	return fleet.WindowTask{}
}

// lastStep returns the newest step of a task, or nil.
func (r *run) lastStep(task string) *fleet.ExecutionStep {
	for i := range slices.Backward(r.e.Steps) {
		if r.e.Steps[i].Task == task {
			return &r.e.Steps[i]
		}
	}
	return nil
}

// hasStepToStart reports whether a task has a step left to start.
func (r *taskRun) hasStepToStart(task string) bool {
	last := r.lastStep(task)
	if last == nil {
		return true
	}
	canariesPassed := last.Canaries && last.Status == fleet.ExecutionSuccess
	roundEnded := last.More && last.Status.Final()
	return canariesPassed || roundEnded
}

// blockedBy returns the earlier task that blocks task because it is running or did not
// succeed, or nil.
func (r *taskRun) blockedBy(task *fleet.WindowTask) *fleet.WindowTask {
	for _, t := range r.tasks() {
		last := r.lastStep(t.Name)
		if t.Priority >= task.Priority || last == nil {
			continue
		}
		if !last.Status.Final() {
			return &t
		}
		if t.StopOnFailure && !r.hasTaskPassed(last) {
			return &t
		}
	}
	return nil
}

// hasTaskPassed reports whether the task that ended with a step succeeded on all hosts that were
// online, and on at least one.
func (r *taskRun) hasTaskPassed(last *fleet.ExecutionStep) bool {
	ran := slices.ContainsFunc(r.e.Steps, func(s fleet.ExecutionStep) bool {
		return s.Task == last.Task && s.Counts.Succeeded > 0
	})
	status := cmp.Or(r.tally(last.Task).status, last.Status) // the tally is empty if only canaries ran
	return ran && (status == fleet.ExecutionSuccess || status == fleet.ExecutionIncomplete)
}

// isComplete reports whether no task is left to start, and none was cancelled.
func (r *taskRun) isComplete() bool {
	for _, t := range r.tasks() {
		if r.hasStepToStart(t.Name) || r.lastStep(t.Name).Status == fleet.ExecutionCancelled {
			return false
		}
	}
	return true
}

// nextTask returns a task whose next step may start, or nil.
func (r *taskRun) nextTask() *fleet.WindowTask {
	for _, t := range r.tasks() {
		if r.hasStepToStart(t.Name) && r.blockedBy(&t) == nil {
			return &t
		}
	}
	return nil
}

// severity orders step statuses from best to worst. An execution gets the worst status of its steps.
var severity = []fleet.ExecutionStatus{
	fleet.ExecutionSuccess,
	fleet.ExecutionIncomplete,
	fleet.ExecutionCutOff,
	fleet.ExecutionCancelled,
	fleet.ExecutionFailed,
}

// finish ends an execution with the given status, whatever the results of its steps.
func (r *taskRun) finish(status fleet.ExecutionStatus, reason string) {
	hosts := r.completeTaskRecord()
	r.setFinalStatus(r.withLeftOut(status, reason))
	r.reportShortfalls(hosts, r.markLostBetweenTasks)
}

// finishWithWorstStep ends an execution with the worst status of its steps.
func (r *taskRun) finishWithWorstStep() {
	hosts := r.completeTaskRecord()
	worst := slices.MaxFunc(r.e.Steps, func(a, b fleet.ExecutionStep) int {
		return cmp.Compare(slices.Index(severity, a.Status), slices.Index(severity, b.Status))
	})
	reason := r.reasonForStatus(worst.Status)
	r.setFinalStatus(r.withLeftOut(worst.Status, reason))
	r.reportShortfalls(hosts, r.markLostBetweenTasks)
}

// completeTaskRecord stores and returns the outcome of each host, and adds a step for each task that
// did not start or continue.
func (r *taskRun) completeTaskRecord() outcomes {
	hosts := outcomes{}
	for i := range r.e.Steps {
		if c := r.Command(r.e.Steps[i].Command); c != nil {
			r.addSettledOutcomes(hosts, i, c)
		}
		hosts.addChildren(r.View, &r.e, i)
	}
	for id, o := range hosts {
		if o == running { // the run was interrupted, so its result is unknown
			hosts[id] = failed
		}
	}

	for _, task := range r.tasks() {
		r.markNotStarted(hosts, &task)
		if r.hasStepToStart(task.Name) {
			r.e.Steps = append(r.e.Steps, r.unstartedStep(&task))
		}
	}
	r.e.Hosts = hosts.sum()
	return hosts
}

// markNotStarted adds the hosts that a task selects, but that none of its steps included.
func (r *taskRun) markNotStarted(hosts outcomes, task *fleet.WindowTask) {
	last := r.lastStep(task.Name)
	if last == nil || leavesHosts(last) {
		for _, n := range r.untargetedHosts(task, partialPermission(task)) {
			hosts.set(n.ID, notStarted)
		}
	}

	// r.untargetedHosts includes the targets of child runs that did start, which already have an outcome.
	if last != nil && last.Children != nil && last.Counts.NotStarted > 0 {
		for _, n := range r.untargetedHosts(task, anyCommand) {
			if _, ran := hosts[n.ID]; !ran {
				hosts.set(n.ID, notStarted)
			}
		}
	}
}

// leavesHosts reports whether some hosts of a task may be left after its step.
func leavesHosts(step *fleet.ExecutionStep) bool {
	startedNothing := step.Command == "" && step.Children == nil
	return startedNothing || step.Canaries || step.More || step.Withheld > 0
}

// unstartedStep returns the step that records why a task did not start or continue.
func (r *taskRun) unstartedStep(task *fleet.WindowTask) fleet.ExecutionStep {
	step := fleet.ExecutionStep{Task: task.Name}
	if earlier := r.tally(task.Name).rounds; earlier > 0 {
		step.Round = earlier + 1
	}

	blocker := r.blockedBy(task)
	switch {
	case r.e.Halted:
		step.Status = fleet.ExecutionCancelled
	case blocker != nil && r.lastStep(blocker.Name).Status != fleet.ExecutionCutOff:
		step.Status = fleet.ExecutionSkipped
		step.Reason = "task " + blocker.Name + " did not succeed"
	default:
		step.Status = fleet.ExecutionCutOff
		step.Reason = "the cutoff passed before it could start"
	}
	return step
}

// reasonForStatus returns the reason of the first step with a status, and names the other tasks that failed.
// For example: "task backup: its result is unknown; task restart failed".
func (r *taskRun) reasonForStatus(status fleet.ExecutionStatus) string {
	var parts []string
	for _, step := range r.e.Steps {
		if step.Status != status {
			continue
		}
		if step.More && step.Reason == "" && r.tally(step.Task).reason != "" {
			continue // another round of the task has the reason
		}

		switch {
		case r.association != nil: // it has only one task, which needs no name
			return step.Reason
		case step.Reason != "" && (len(parts) == 0 || status == fleet.ExecutionFailed):
			parts = append(parts, "task "+step.Task+": "+step.Reason)
		case status == fleet.ExecutionFailed && len(r.tasks()) > 1:
			parts = append(parts, "task "+step.Task+" failed")
		}
	}
	return strings.Join(slices.Compact(parts), "; ") // rounds can repeat a reason
}
