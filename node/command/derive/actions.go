package derive

// This file starts and polls runbook actions.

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

// act starts step i. Unless it returns an error, the step has ended or has something to poll.
func (r *run) act(i int, s *runbook.Step) error {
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
		return r.call(i, s)
	case runbook.ActionBranch:
		next, err := s.Branch(r.scope)
		switch {
		case err != nil:
		case next == "":
			r.endStep(i, fleet.ExecutionSuccess, nil)
		default:
			step.Status, step.Ended, step.Reason = fleet.ExecutionSuccess, r.in.Time, "next: "+next
			r.closeLoops(r.book.Step(next), fleet.ExecutionSuccess)
			r.goTo(r.book.Step(next))
		}
		return err
	case runbook.ActionVariable:
		name, value, err := s.Assign(r.book, r.scope)
		if err == nil {
			err = r.set(map[string]runbook.Value{name: value})
		}
		if err == nil {
			r.endStep(i, fleet.ExecutionSuccess, nil)
		}
		return err
	case runbook.ActionSleep:
		wake, err := s.Wake(r.scope, time.Unix(0, r.in.Time))
		if limit := time.Unix(0, cmp.Or(step.Deadline, r.limit())); err == nil && wake.After(limit) {
			return fleet.Errorf(fleet.Invalid, "it would sleep until %s, beyond its time limit", wake.UTC().Format(time.RFC3339))
		}
		if step.Deadline = r.in.Time; err == nil && wake.After(time.Unix(0, r.in.Time)) {
			step.Deadline = wake.UnixNano()
		}
		return err
	case runbook.ActionApprove, runbook.ActionPause:
		return r.startWaiting(step, s)
	}
	return nil
}

func (r *run) startWaiting(step *fleet.ExecutionStep, s *runbook.Step) error {
	if step.Cleanup {
		return errFinal{errors.New("a run that was stopped cannot wait for a person")}
	}
	if s.Action == runbook.ActionApprove {
		approvers, message, err := s.Approval(r.scope)
		if err == nil {
			err = cmp.Or(policy.CheckApprovers(approvers), r.checkQuorum(approvers))
		}
		if err != nil {
			return err
		}
		step.Approvers, step.Message = approvers, message
	}
	step.Status, step.Deadline = fleet.ExecutionWaiting, cmp.Or(step.Deadline, r.limit())
	return nil
}

// poll ends the open step i if it can.
func (r *run) poll(i int) {
	step := &r.e.Steps[i]
	stopped := r.e.Run.Stopping != 0 && !r.survivesStop(step)
	late := step.Deadline != 0 && r.in.Time >= step.Deadline
	switch {
	case step.Command != "":
		if stopped && step.Cleanup && !step.Cancelled && !step.Installs {
			r.e.Run.Stopping = r.in.Time // cancelTime counts from the forced stop, not from the first one
		}
		step.Cancelled = step.Cancelled || (stopped || late) && !step.Installs
		r.pollCommand(i, stopped, late)
		return
	case step.Children != nil:
		step.Cancelled = step.Cancelled || stopped || late
		r.pollChildren(i, stopped, late)
		return
	case stopped || r.e.Halted:
		r.endStep(i, fleet.ExecutionCancelled, nil)
		return
	}
	var waiting error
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
		if resumed := r.RequestsBelow(entry.KindSignal, raftfsm.AnswerPrefix(r.e.ID, fleet.SignalResume, i+1)); len(resumed) > 0 && r.resumes(resumed[0]) {
			r.endStep(i, fleet.ExecutionSuccess, fmt.Errorf("resumed by %s", r.PersonOf(resumed[0].Proof)))
		}
	case runbook.ActionWait:
		// The awaited resource may not exist yet.
		if waiting = r.call(i, s); waiting != nil && !errors.Is(waiting, errDiffers) && fleet.KindOf(waiting) != fleet.NotFound {
			r.endStep(i, fleet.ExecutionFailed, waiting)
		}
	}
	if late && !step.Status.Final() {
		err := timedOut(step)
		if waiting != nil {
			err = fmt.Errorf("%w: %w", err, waiting)
		}
		r.endStep(i, fleet.ExecutionCutOff, err)
	}
}

var errDiffers = errors.New("the condition does not hold")

// call ends step i if its SSM operation succeeds, and the response is as desired.
func (r *run) call(i int, s *runbook.Step) error {
	api, request, err := s.Call(r.scope)
	if err != nil {
		return err
	}
	response := runbook.Value{Data: map[string]any{}}
	if api == runbook.AddTags || api == runbook.RemoveTags {
		_, err = r.relabel(api, request.Data, 0)
	} else {
		response, err = r.read(api, request.Data)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", api, err)
	}
	if s.Action != runbook.ActionAPI {
		if err := s.Holds(r.scope, response.Data); err != nil {
			return fmt.Errorf("%w: %w", errDiffers, err)
		}
	}
	// The response inherits the request's origin, since controlling the request influences the response.
	outputs, err := s.Results(valueOf(response.Data, max(response.Origin, request.Origin)))
	switch api {
	case describeHosts:
		trustCommitted(outputs, s, response.Data, request.Origin)
	case runbook.DescribeEC2:
		trustInstances(outputs, s, response.Data, request)
	}
	if err := cmp.Or(err, r.set(outputs)); err != nil {
		return err
	}
	r.endStep(i, fleet.ExecutionSuccess, nil)
	return nil
}

func (r *run) keepResults(s *runbook.Step, result runbook.Value) error {
	outputs, err := s.Results(result)
	return cmp.Or(err, r.set(outputs))
}
