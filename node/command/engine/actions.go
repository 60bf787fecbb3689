package engine

// This file starts and polls runbook actions.
//
// A step has two forms: s is its definition in the runbook, and r.e.Steps[i] is the record of one
// attempt at it. Nothing here blocks. A step that cannot end at once stays open, and is polled each
// time that the voters compute the run's next record. endStep ends it and chooses the next step. With
// a successful status, the error that endStep takes is only a remark for the record.

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// startAction starts step i. Unless it returns an error, the step has ended or has something to poll.
func (r *runbookRun) startAction(i int, s *runbook.Step) error {
	step := &r.e.Steps[i]
	switch s.Action {
	case runbook.ActionCommand, runbook.ActionScript, runbook.ActionWebhook:
		return r.sendStep(i, s)
	case runbook.ActionRunbook:
		return r.startChildren(step, s)
	case runbook.ActionLock:
		return r.startLock(step, s)
	case runbook.ActionLoop:
		return r.startLoop(i, s)
	case runbook.ActionAPI, runbook.ActionAssert:
		return r.callOperation(i, s)
	case runbook.ActionBranch:
		return r.takeBranch(i, s)
	case runbook.ActionVariable:
		return r.assignVariable(i, s)
	case runbook.ActionSleep:
		return r.startSleep(step, s)
	case runbook.ActionApprove, runbook.ActionPause:
		return r.startWaiting(step, s)
	}
	return nil // the other actions do all their work in pollAction
}

func (r *runbookRun) takeBranch(i int, s *runbook.Step) error {
	next, err := s.Branch(r.scope)
	if err != nil {
		return err
	}
	if next == "" {
		r.endStep(i, fleet.ExecutionSuccess, nil)
		return nil
	}

	// endStep would continue with the default successor.
	step := &r.e.Steps[i]
	step.Status = fleet.ExecutionSuccess
	step.Ended = r.in.Time
	step.Reason = "next: " + next

	chosen := r.book.Step(next)
	r.closeLoops(chosen, fleet.ExecutionSuccess)
	r.goTo(chosen)
	return nil
}

func (r *runbookRun) assignVariable(i int, s *runbook.Step) error {
	name, value, err := s.Assign(r.book, r.scope)
	if err != nil {
		return err
	}
	if err := r.set(map[string]runbook.Value{name: value}); err != nil {
		return err
	}
	r.endStep(i, fleet.ExecutionSuccess, nil)
	return nil
}

// startSleep moves the step's deadline to its wake time, at which poll ends it successfully.
func (r *runbookRun) startSleep(step *fleet.ExecutionStep, s *runbook.Step) error {
	now := time.Unix(0, r.in.Time)
	wake, err := s.Wake(r.scope, now)
	if err != nil {
		step.Deadline = r.in.Time // part of the record, even of a failed step
		return err
	}

	limit := time.Unix(0, cmp.Or(step.Deadline, r.runDeadline()))
	if wake.After(limit) {
		return fleet.Errorf(fleet.Invalid, "it would sleep until %s, beyond its time limit", wake.UTC().Format(time.RFC3339))
	}

	step.Deadline = r.in.Time
	if wake.After(now) {
		step.Deadline = wake.UnixNano()
	}
	return nil
}

func (r *runbookRun) startWaiting(step *fleet.ExecutionStep, s *runbook.Step) error {
	if step.Cleanup { // an onCancel step, which runs after a stop
		return errFinal{errors.New("a run that was stopped cannot wait for a person")}
	}

	if s.Action == runbook.ActionApprove {
		approvers, message, err := s.Approval(r.scope)
		if err != nil {
			return err
		}
		if err := policy.CheckApprovers(approvers); err != nil {
			return err
		}
		if err := r.checkEnoughApprovers(approvers); err != nil {
			return err
		}
		step.Approvers = approvers
		step.Message = message
	}

	step.Status = fleet.ExecutionWaiting
	step.Deadline = cmp.Or(step.Deadline, r.runDeadline())
	return nil
}

// poll ends the open step i if it can.
func (r *runbookRun) poll(i int) {
	step := &r.e.Steps[i]
	stopped := r.e.Run.Stopping != 0 && !r.survivesStop(step)
	late := step.Deadline != 0 && r.in.Time >= step.Deadline

	switch {
	case step.Command != "":
		if stopped || late {
			r.cancelStepCommand(step, stopped)
		}
		r.pollCommand(i, stopped, late)
	case step.Children != nil:
		step.Cancelled = step.Cancelled || stopped || late
		r.pollChildren(i, stopped, late)
	case stopped || r.e.Halted:
		r.endStep(i, fleet.ExecutionCancelled, nil)
	default:
		r.pollAction(i, late)
	}
}

// cancelStepCommand cancels the command of a step that was stopped or is past its deadline.
func (r *runbookRun) cancelStepCommand(step *fleet.ExecutionStep, stopped bool) {
	if step.Cancelled {
		return
	}
	if step.Installs {
		return // canceling an installation could break the package database
	}
	step.Cancelled = true

	// Hosts have cancelTime, counted from Stopping, to confirm the cancellation. An onCancel step starts
	// after the first stop and is ended by a second, forced one, so the time must count from now.
	if stopped && step.Cleanup {
		r.e.Run.Stopping = r.in.Time
	}
}

// pollAction polls step i, which has neither a command nor child runs. If it is past its deadline
// (late) and still cannot end, it times out.
func (r *runbookRun) pollAction(i int, late bool) {
	step := &r.e.Steps[i]

	var waiting error // what the step still waits for
	switch s := r.book.Step(step.Task); s.Action {
	case runbook.ActionSleep:
		if late {
			r.endStep(i, fleet.ExecutionSuccess, nil)
		}
	case runbook.ActionLock:
		waiting = r.pollLock(i, s)
	case runbook.ActionTags:
		r.createTags(i, s)
	case runbook.ActionApprove:
		r.pollApproval(i, s)
	case runbook.ActionPause:
		stepNumber := i + 1
		resumed := r.RequestsBelow(entry.KindSignal, raftfsm.AnswerPrefix(r.e.ID, fleet.SignalResume, stepNumber))
		if len(resumed) > 0 && r.isResumeAuthorized(resumed[0]) {
			r.endStep(i, fleet.ExecutionSuccess, fmt.Errorf("resumed by %s", r.PersonOf(resumed[0].Proof)))
		}
	case runbook.ActionWait:
		waiting = r.callOperation(i, s)
		// The awaited resource may not exist yet.
		temporary := errors.Is(waiting, errDiffers) || fleet.KindOf(waiting) == fleet.NotFound
		if waiting != nil && !temporary {
			r.endStep(i, fleet.ExecutionFailed, waiting)
		}
	}

	if late && !step.Status.Final() {
		err := errStepTimedOut(step)
		if waiting != nil {
			err = fmt.Errorf("%w: %w", err, waiting)
		}
		r.endStep(i, fleet.ExecutionCutOff, err)
	}
}

var errDiffers = errors.New("the condition does not hold")

// callOperation ends step i if its SSM operation succeeds, and the response is as desired.
func (r *runbookRun) callOperation(i int, s *runbook.Step) error {
	api, request, err := s.Call(r.scope)
	if err != nil {
		return err
	}

	response := runbook.Value{Data: map[string]any{}}
	switch api {
	case runbook.AddTags, runbook.RemoveTags:
		const hostIndex = 0 // these operations label a single host
		_, err = r.relabel(api, request.Data, hostIndex)
	case runbook.PutParameter:
		response, err = r.putParameter(request)
	default:
		response, err = r.read(api, request.Data)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", api, err)
	}

	if s.Action != runbook.ActionAPI { // the step asserts or awaits a condition
		if err := s.Holds(r.scope, response.Data); err != nil {
			return fmt.Errorf("%w: %w", errDiffers, err)
		}
	}

	// A value's origin is who controls it, and a value that a host controls must not select hosts.
	// Controlling the request influences the response, so the less trusted of their origins applies.
	origin := max(response.Origin, request.Origin)
	outputs, selectErr := s.Results(valueOf(response.Data, origin))

	// A list of hosts also has fields that hosts do not control, such as IDs. Outputs that use only
	// those are trusted again.
	switch api {
	case describeHosts:
		trustCommitted(outputs, s, response.Data, request.Origin)
	case runbook.DescribeEC2:
		trustInstances(outputs, s, response.Data, request)
	}

	setErr := r.set(outputs) // keep the outputs that are known, even if others are not
	if err := cmp.Or(selectErr, setErr); err != nil {
		return err
	}

	r.endStep(i, fleet.ExecutionSuccess, nil)
	return nil
}

// keepResults stores the outputs that a step selects from its result.
func (r *runbookRun) keepResults(s *runbook.Step, result runbook.Value) error {
	outputs, err := s.Results(result)
	setErr := r.set(outputs) // even after an error, as in callOperation
	return cmp.Or(err, setErr)
}
