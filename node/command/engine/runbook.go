package engine

// This file decides the order of a runbook's steps. One step runs at a time, inside any number of
// open loops. r.book has the steps as they were written, and r.e.Steps has one element for each
// attempt so far.
//
// A run advances in records: new versions of r.e that the voters sign. A record sends at most one
// command or makes one change (an effect); all other steps that can end at once are part of the
// same record.
//
// Stopping a run interrupts its current step, and continues at that step's onCancel, if any. Two
// kinds of step survive a stop, unless it is forced:
//   - A step that the runbook marks as Cleanup. It is recorded as Protected, and the stop waits for it.
//   - A step that starts after the stop. It is recorded as Cleanup and, unless it is also
//     protected, must end within cleanupTime.
//
// Run.Stopping is the time at which a stop took effect, or 0. A halted run, such as one whose owner
// was removed, starts no further step at all.

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	cleanupTime = 10 * time.Minute // for the steps that follow from onCancel
	maxBackoff  = 30 * time.Second // between attempts
)

// errFinal marks a failure that another attempt must not override.
type errFinal struct{ error }

func (e errFinal) Unwrap() error { return e.error }

// advanceRunbook ends and starts steps until one has to wait, or the record has its command or change.
func (r *run) advanceRunbook() {
	for r.e.Open() && r.recordHasRoom() {
		if r.broken != nil {
			r.e.Halted = true
		}
		if r.startsStopping() {
			r.e.Run.Stopping = r.in.Time
		}

		r.e.Status = fleet.ExecutionInProgress
		if i, open := r.openStep(); open {
			r.poll(i)
			if !r.e.Steps[i].Status.Final() {
				r.e.Status = r.e.Steps[i].Status
				return
			}
			continue
		}
		if !r.startNext() {
			return
		}
	}
}

// recordHasRoom reports whether another step can be part of the current record. It cannot once the
// record has its command or effect, or must be derived again later.
func (r *run) recordHasRoom() bool { return r.command == nil && r.effect == nil && r.retry == nil }

// startsStopping reports whether a stop takes effect now.
func (r *run) startsStopping() bool {
	if r.e.Run.Stopping != 0 {
		return false
	}
	mustStop := stopReason(r.View, &r.e) != "" || r.mustStopForStarter()
	return mustStop && !r.atCleanupStep()
}

// openStep returns the index of the step that is running, if there is one. Loops do not count.
func (r *run) openStep() (i int, open bool) {
	i = len(r.e.Steps) - 1
	return i, i >= 0 && !r.e.Steps[i].Status.Final() && !isLoop(&r.e.Steps[i])
}

func isLoop(step *fleet.ExecutionStep) bool { return "aws:"+step.Action == runbook.ActionLoop }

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
func (r *run) mustStopForStarter() bool {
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
func (r *run) atCleanupStep() bool {
	if r.book == nil {
		return false
	}
	s := r.book.Step(r.e.Run.Next)
	return s != nil && s.Cleanup && !isForceStopped(r.View, &r.e)
}

// survivesStop reports whether a step continues if its execution is stopped.
func (r *run) survivesStop(step *fleet.ExecutionStep) bool {
	return step.SurvivesStop() && !isForceStopped(r.View, &r.e)
}

// haltReason explains why a halted execution fails.
func (r *run) haltReason() string {
	if r.broken != nil {
		return r.broken.Error()
	}
	return "its owner lost their permissions during the run"
}

// startNext starts the next step or ends the run. It reports false while an attempt is not due.
func (r *run) startNext() bool {
	progress := r.e.Run
	if r.e.Halted {
		r.endRun(fleet.ExecutionFailed, r.haltReason())
		return false
	}

	cleaning := progress.Stopping != 0
	cleanupBegan := slices.ContainsFunc(r.e.Steps, func(s fleet.ExecutionStep) bool { return s.Cleanup })
	if cleaning && !cleanupBegan {
		r.goToOnCancel()
	}

	s := r.book.Step(progress.Next)
	outOfTime := r.in.Time >= r.runDeadline()
	switch {
	case cleaning && (s == nil || outOfTime || isForceStopped(r.View, &r.e)):
		r.endStoppedRun()
	case s == nil:
		r.endRun(cmp.Or(progress.Failure, fleet.ExecutionSuccess), r.e.Reason)
	case outOfTime:
		r.endRun(fleet.ExecutionCutOff, "it exceeded the limit of 30 days")
	case len(r.e.Steps) >= runbook.MaxStepRuns:
		reason := fmt.Sprintf("it exceeded the limit of %d steps, counting each attempt and iteration", runbook.MaxStepRuns)
		r.endRun(fleet.ExecutionFailed, reason)
	case r.in.Time < progress.NotBefore:
		return false
	default:
		r.startStep(s)
	}
	return true
}

// goToOnCancel makes a stopped run continue with the onCancel step of its last step, if there is one.
func (r *run) goToOnCancel() {
	r.closeLoops(nil, fleet.ExecutionCancelled)

	var next *runbook.Step
	if n := len(r.e.Steps); n > 0 {
		next = r.book.Step(r.e.Steps[n-1].Task).OnCancel
	}
	r.goTo(next)
}

func (r *run) endStoppedRun() {
	status := fleet.ExecutionCancelled
	reason := stopReason(r.View, &r.e)
	stoppedForStarter := reason == "" // no operator or parent stopped it, so mustStopForStarter did
	if stoppedForStarter && r.Features() >= entry.AccessLevel {
		status = fleet.ExecutionFailed
		reason = "it stopped early, because the operator who started it expired or logged out"
	}
	r.endRun(status, strings.TrimSuffix(reason+"; "+r.e.Reason, "; "))
}

// runDeadline returns the time after which no step starts or waits.
func (r *run) runDeadline() int64 {
	if stopping := r.e.Run.Stopping; stopping != 0 && !r.atCleanupStep() {
		return stopping + int64(cleanupTime)
	}
	return r.e.StartBy
}

// startStep adds an attempt of s to the record, and starts its action.
func (r *run) startStep(s *runbook.Step) {
	progress := r.e.Run
	step := fleet.ExecutionStep{
		Task:      s.Name,
		Action:    strings.TrimPrefix(s.Action, "aws:"),
		Attempt:   progress.Attempt,
		Status:    fleet.ExecutionInProgress,
		Started:   r.in.Time,
		Cleanup:   progress.Stopping != 0,
		Protected: s.Cleanup,
	}
	limitedByStop := step.Cleanup && !step.Protected
	if s.Timeout > 0 || limitedByStop {
		timeout := cmp.Or(s.Timeout, cleanupTime)
		step.Deadline = min(r.in.Time+int64(timeout), r.runDeadline())
	}

	i := len(r.e.Steps)
	r.e.Steps = append(r.e.Steps, step)
	r.dropOutputs(s) // a failed step must not keep outputs from an earlier attempt or iteration

	before := *progress
	if err := r.startAction(i, s); err != nil {
		r.failToStart(i, s, err)
	}

	if err := r.checkSize(); err != nil {
		// Undo what the step added, so that the record of the failure fits.
		*progress = before
		r.e.Steps = append(r.e.Steps[:i], step)
		r.command = nil
		r.effect = nil
		r.endRun(fleet.ExecutionFailed, err.Error())
	}
}

// failToStart ends step i, whose action could not start. Later steps may still read its Status output.
func (r *run) failToStart(i int, s *runbook.Step, cause error) {
	hasStatus := s.SendsCommand() || s.Action == runbook.ActionRunbook
	if hasStatus && slices.Contains(s.Used, "Status") {
		status := map[string]runbook.Value{s.Name + ".Status": valueOf(fleet.ExecutionFailed, fleet.FromFleet)}
		if err := r.set(status); err != nil {
			cause = err
		}
	}
	r.endStep(i, fleet.ExecutionFailed, cause)
}

// endStep records the end of an attempt, and chooses what follows. With a successful status, err
// is only a remark.
func (r *run) endStep(i int, status fleet.ExecutionStatus, err error) {
	step := &r.e.Steps[i]
	step.Status = status
	step.Ended = r.in.Time
	step.Message = ""
	if err != nil {
		step.Reason = truncateReason(errorWithHint(err))
	}
	if status != fleet.ExecutionSuccess {
		step.Lock = nil
	}

	progress := r.e.Run
	stopped := progress.Stopping != 0 && !r.survivesStop(step)
	if r.e.Halted || stopped {
		return // startNext decides
	}

	s := r.book.Step(step.Task)
	if status == fleet.ExecutionSuccess {
		r.proceed(s)
		return
	}

	_, final := errors.AsType[errFinal](err)
	attemptsLeft := step.Attempt+1 < s.MaxAttempts
	if attemptsLeft && !final && !isLoop(step) {
		backoff := min(time.Second<<step.Attempt, maxBackoff)
		progress.Next = s.Name
		progress.Attempt = step.Attempt + 1
		progress.NotBefore = r.in.Time + int64(backoff)
		return
	}

	r.noteFailure(s, step)
	if s.Continue {
		r.proceed(s)
		return
	}
	r.closeLoops(s.OnFailure, fleet.ExecutionFailed)
	r.goTo(s.OnFailure)
}

// noteFailure records how the last failed attempt of a step affects the result of the run. The
// first failure that is critical or unhandled determines that result.
func (r *run) noteFailure(s *runbook.Step, step *fleet.ExecutionStep) {
	progress := r.e.Run
	if progress.Failure != "" {
		if s.Cleanup {
			r.e.Reason = truncateReason("cleanup step " + s.Name + " failed, after " + r.e.Reason)
		}
		return
	}

	handled := s.Continue || s.OnFailure != nil
	if handled && !s.Critical {
		return
	}

	progress.Failure = fleet.ExecutionFailed
	if step.Status == fleet.ExecutionCutOff {
		progress.Failure = fleet.ExecutionCutOff
	}
	r.e.Reason = truncateReason("step " + s.Name + ": " + step.Reason)
	if progress.Spreads { // a rate-controlled run has only a generated step, so omit its name
		r.e.Reason = step.Reason
	}
}

// errorWithHint returns an error's text with its hint appended, for storing as a step's reason.
func errorWithHint(err error) string {
	if e, ok := errors.AsType[*fleet.Error](err); ok && e.Hint != "" {
		return err.Error() + "; " + e.Hint
	}
	return err.Error()
}

// goTo makes the first attempt of s the next step. If s is nil, no step follows.
func (r *run) goTo(s *runbook.Step) {
	r.e.Run.Next = ""
	r.e.Run.Attempt = 0
	r.e.Run.NotBefore = 0
	if s != nil {
		r.e.Run.Next = s.Name
	}
}

// proceed chooses the step after s, or the next iteration of its loop.
func (r *run) proceed(s *runbook.Step) {
	endsIteration := s.Next == nil && s.Loop != nil
	if !endsIteration {
		r.closeLoops(s.Next, fleet.ExecutionSuccess)
		r.goTo(s.Next)
		return
	}

	i := slices.IndexFunc(r.e.Steps, func(step fleet.ExecutionStep) bool {
		return step.Task == s.Loop.Name && !step.Status.Final()
	})
	if i < 0 { // the loop was closed when the run was stopped
		r.goTo(nil)
		return
	}
	if err := r.iterate(i, s.Loop); err != nil {
		r.endStep(i, fleet.ExecutionFailed, err)
	}
}

// closeLoops ends the open loops that do not contain a step, which can be nil.
func (r *run) closeLoops(target *runbook.Step, status fleet.ExecutionStatus) {
	for i := range r.e.Steps {
		step := &r.e.Steps[i]
		if !isLoop(step) || step.Status.Final() {
			continue
		}
		if target == nil || !target.In(r.book.Step(step.Task)) {
			step.Status = status
			step.Ended = r.in.Time
		}
	}
}

// Outputs of a loop. A runbook cannot refer to loopItems.
const (
	loopItems     = ".Iterators"
	loopIteration = ".CurrentIteration"
	loopItem      = ".CurrentIteratorValue"
)

func (r *run) startLoop(i int, s *runbook.Step) error {
	// The counter is part of the record even if the items are invalid, so itemsErr is checked last.
	items, itemsErr := s.Items(r.scope)
	values := map[string]runbook.Value{s.Name + loopIteration: valueOf(0, fleet.FromPerson)}
	if items != nil {
		values[s.Name+loopItems] = *items
	}
	setErr := r.set(values)
	if err := cmp.Or(itemsErr, setErr); err != nil {
		return err
	}
	return r.iterate(i, s)
}

// iterate starts the next iteration of the loop at step i, or ends it.
func (r *run) iterate(i int, s *runbook.Step) error {
	done := r.integer(s.Name + loopIteration)
	values, more, err := r.nextIteration(s, done)
	if err != nil {
		return err
	}

	if !more {
		r.dropValues(func(v fleet.RunValue) bool { return v.Name == s.Name+loopItems })
		var remark error
		if s.Unfinished(r.scope) {
			remark = fmt.Errorf("it stopped at MaxIterations %d, although its condition still holds", done)
		}
		r.endStep(i, fleet.ExecutionSuccess, remark)
		return nil
	}
	if deadline := r.e.Steps[i].Deadline; deadline != 0 && r.in.Time >= deadline {
		r.endStep(i, fleet.ExecutionCutOff, errStepTimedOut(&r.e.Steps[i]))
		return nil
	}

	r.goTo(s.Body)
	return r.set(values)
}

// nextIteration reports whether a loop continues after done iterations, and returns its outputs
// for the next one.
func (r *run) nextIteration(s *runbook.Step, done int) (values map[string]runbook.Value, more bool, err error) {
	values = map[string]runbook.Value{s.Name + loopIteration: valueOf(done+1, fleet.FromPerson)}

	if items, found := r.value(s.Name + loopItems); found {
		list, _ := items.Data.([]any)
		if done >= len(list) {
			return nil, false, nil
		}
		values[s.Name+loopItem] = runbook.Value{Data: list[done], Origin: items.Origin}
		return values, true, nil
	}

	if done <= 0 { // a loop with a condition runs at least once
		return values, true, nil
	}
	more, err = s.Repeats(r.scope, done)
	return values, more, err
}

func errStepTimedOut(step *fleet.ExecutionStep) error {
	return fmt.Errorf("it timed out after %s", time.Duration(step.Deadline-step.Started).Round(time.Second))
}

// endRun ends a run and the steps that are still open.
func (r *run) endRun(status fleet.ExecutionStatus, reason string) {
	for i := range r.e.Steps {
		step := &r.e.Steps[i]
		if !step.Status.Final() {
			step.Status = status
			step.Ended = r.in.Time
			step.Message = ""
			step.Children = withoutInputs(step.Children)
		}
		step.Lock = nil
	}

	hosts := outcomes{}
	hosts.addRun(r.View, &r.e)
	r.e.Hosts = hosts.sum()
	r.goTo(nil)
	r.setFinalStatus(r.withLeftOut(status, reason))
}
