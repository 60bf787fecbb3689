package engine

// This file decides the order of a runbook's steps. One step runs at a time, inside any number of
// open loops. r.book has the steps as they were written, and r.e.Steps has one element for each
// attempt so far.
//
// A run advances in records: new versions of r.e that the voters sign. A record sends at most one
// command or makes one change (an effect); all other steps that can end at once are part of the
// same record.
//
// r.e.Run has the run's progress, such as the name of the next step. Run.Stopping is the time at
// which a stop took effect, or 0. A stopped run still cleans up; see runbookstop.go. A halted run,
// such as one whose owner was removed, starts no further step at all.

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/runbook"
)

const (
	cleanupTime = 10 * time.Minute // for the steps that follow from onCancel
	maxBackoff  = 30 * time.Second // between attempts
)

// errFinal marks a failure that another attempt must not override.
type errFinal struct{ error }

func (e errFinal) Unwrap() error { return e.error }

// advanceRunbook ends and starts steps until one has to wait, or the record has its command or change.
func (r *runbookRun) advanceRunbook() {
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
func (r *runbookRun) recordHasRoom() bool {
	return r.command == nil && r.effect == nil && r.retry == nil
}

// openStep returns the index of the step that is running, if there is one. Loops do not count.
func (r *runbookRun) openStep() (i int, open bool) {
	i = len(r.e.Steps) - 1
	return i, i >= 0 && !r.e.Steps[i].Status.Final() && !isLoop(&r.e.Steps[i])
}

// haltReason explains why a halted execution fails.
func (r *run) haltReason() string {
	if r.broken != nil {
		return r.broken.Error()
	}
	return "its owner lost their permissions during the run"
}

// startNext starts the next step or ends the run. It reports false while an attempt is not due.
func (r *runbookRun) startNext() bool {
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
	cleanupOver := cleaning && (s == nil || outOfTime || isForceStopped(r.View, &r.e))
	switch {
	case cleanupOver:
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

// runDeadline returns the time after which no step starts or waits.
func (r *runbookRun) runDeadline() int64 {
	if stopping := r.e.Run.Stopping; stopping != 0 && !r.atCleanupStep() {
		return stopping + int64(cleanupTime)
	}
	return r.e.StartBy
}

// startStep adds an attempt of s to the record, and starts its action.
func (r *runbookRun) startStep(s *runbook.Step) {
	progress := r.e.Run
	step := fleet.ExecutionStep{
		Task:      s.Name,
		Action:    strings.TrimPrefix(s.Action, "aws:"),
		Attempt:   progress.Attempt,
		Status:    fleet.ExecutionInProgress,
		Started:   r.in.Time,
		Cleanup:   progress.Stopping != 0, // it starts after a stop
		Protected: r.isProtected(s),       // a stop waits for it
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
func (r *runbookRun) failToStart(i int, s *runbook.Step, cause error) {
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
func (r *runbookRun) endStep(i int, status fleet.ExecutionStatus, err error) {
	step := &r.e.Steps[i]
	step.Status = status
	step.Ended = r.in.Time
	step.Message = ""
	if err != nil {
		step.Reason = truncateReason(errorWithHint(err))
	}
	if errors.Is(err, ErrOutputLost) {
		step.ReasonCode = fleet.OutputLost
	}
	if status != fleet.ExecutionSuccess {
		step.Lock = nil
	}

	stopped := r.e.Run.Stopping != 0 && !r.survivesStop(step)
	if r.e.Halted || stopped {
		return // startNext decides
	}

	s := r.book.Step(step.Task)
	if status == fleet.ExecutionSuccess {
		r.proceed(s)
		return
	}
	r.handleFailedAttempt(s, step, err)
}

// handleFailedAttempt schedules another attempt of s, with exponential backoff. If there can be none,
// it continues as the step's onFailure specifies.
func (r *runbookRun) handleFailedAttempt(s *runbook.Step, step *fleet.ExecutionStep, cause error) {
	_, final := errors.AsType[errFinal](cause)
	attemptsLeft := step.Attempt+1 < s.MaxAttempts
	if attemptsLeft && !final && !isLoop(step) {
		backoff := min(time.Second<<step.Attempt, maxBackoff)
		progress := r.e.Run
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
func (r *runbookRun) noteFailure(s *runbook.Step, step *fleet.ExecutionStep) {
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
func (r *runbookRun) goTo(s *runbook.Step) {
	r.e.Run.Next = ""
	r.e.Run.Attempt = 0
	r.e.Run.NotBefore = 0
	if s != nil {
		r.e.Run.Next = s.Name
	}
}

// proceed chooses the step after s, or the next iteration of its loop.
func (r *runbookRun) proceed(s *runbook.Step) {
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

func errStepTimedOut(step *fleet.ExecutionStep) error {
	return fmt.Errorf("it timed out after %s", time.Duration(step.Deadline-step.Started).Round(time.Second))
}

// endRun ends a run and the steps that are still open.
func (r *runbookRun) endRun(status fleet.ExecutionStatus, reason string) {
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
	r.reportShortfalls(hosts, r.markLostBetweenSteps)
}
