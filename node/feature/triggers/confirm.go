package triggers

// An event can start a runbook, so a single compromised voter must not be able to invent one. Each
// voter therefore requires evidence, which depends on the source of the event's audit line:
//
//   - A committed change needs none: its signatures were verified when the log entry was applied.
//   - The result of a command or execution needs the hosts' signatures, because the leader alone
//     can write a failure to the log.
//   - A "note", which one voter reported, must match what this voter saw itself (confirmnote.go).
//     witness.go collects those observations in Triggers.hosts and Triggers.findings.

import (
	"context"
	"errors"
	"fmt"

	"fleet/node/command/engine"
	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// errNever marks a permanent rejection of an event, which is not retried.
var errNever = errors.New("the event cannot start a run")

// errPermanent returns a permanent rejection with a reason.
func errPermanent(format string, args ...any) error {
	return fleet.Errorf(fleet.Denied, "%w: %s", errNever, fmt.Sprintf(format, args...))
}

// confirm returns nil if an event may start a run.
func (t *Triggers) confirm(ctx context.Context, v state.View, e *events.Event) error {
	r := e.Record
	if t.host.Stamp().Sub(timeOf(r)) > maxAge {
		return errPermanent("it is older than %s", maxAge)
	}
	if r.Seq <= v.TimeResets().Line() { // its date may be in the future, so that it never seems old
		return errPermanent("it precedes a reset of fleet time")
	}
	if isNote := r.Voter != ""; isNote {
		return t.confirmNote(ctx, v, e)
	}

	executionID := r.Detail["Execution"]
	execution := v.Execution(executionID)
	if executionID != "" && execution == nil {
		return errPermanent("its execution is no longer stored")
	}
	if startedByTrigger(execution) { // triggers could otherwise loop
		return errPermanent("it was caused by a run that a trigger started")
	}

	switch r.Action {
	case fleet.ActionExecution, fleet.ActionStep:
		return t.confirmExecution(v, execution)
	case fleet.ActionHostResult, fleet.ActionEndCommand, fleet.ActionEndSession:
		return t.confirmCommand(v, fleet.CommandID(r.Target), e)
	}
	return nil // Apply verified the signature of an operator, a host or k voters
}

func startedByTrigger(e *state.Execution) bool {
	return e != nil && e.Run != nil && e.Run.Event != ""
}

// commandWithResults returns a command whose signed results are still in the replicated state.
func commandWithResults(v state.View, id fleet.CommandID) (*fleet.Command, error) {
	c := v.Command(id)
	if c == nil || c.History != nil { // History is set once the results are archived
		return nil, errPermanent("the results of command %s are no longer stored", id)
	}
	return c, nil
}

// confirmCommand checks the result on the event's host, or else on all hosts of its command.
func (t *Triggers) confirmCommand(v state.View, id fleet.CommandID, e *events.Event) error {
	c, err := commandWithResults(v, id)
	if err != nil {
		return err
	}
	if index, ok := state.TargetIndex(c, e.Host); ok {
		return t.confirmResult(v, c, v.Invocation(id, index))
	}

	_, maxErrors := c.Limits()
	cancelled := cancelRequested(v, c)
	for _, row := range v.Invocations(id) {
		overMaxErrors := row.State == fleet.Terminated && c.Failures() > maxErrors
		cancelledOnRequest := row.State == fleet.Cancelled && cancelled
		if overMaxErrors || cancelledOnRequest {
			continue // these states need no evidence from the host
		}
		if err := t.confirmResult(v, c, &row); err != nil {
			return err
		}
	}
	return nil
}

// confirmExecution verifies the host results of an execution and its child runs. The k
// signatures on its status are not enough, because the signers accept any failure that the
// leader writes to the log.
func (t *Triggers) confirmExecution(v state.View, e *state.Execution) error {
	if e == nil {
		return nil
	}
	for i := range e.Steps {
		step := &e.Steps[i]
		if step.Children != nil {
			for child := range step.Children.Count {
				childRun := v.Execution(fleet.ChildID(e.ID, i, child))
				if err := t.confirmExecution(v, childRun); err != nil {
					return err
				}
			}
		}
		if err := t.confirmStep(v, step); err != nil {
			return err
		}
	}
	return nil
}

// confirmStep verifies the final host results of a step's command, if it has one.
func (t *Triggers) confirmStep(v state.View, step *fleet.ExecutionStep) error {
	if step.Command == "" {
		return nil
	}
	c, err := commandWithResults(v, step.Command)
	if err != nil {
		return err
	}

	// A step can fail although its host succeeded, for example if the output cannot be fetched.
	// No host has signed such a failure.
	unsuccessful := len(c.Targets) - c.Count(fleet.Success)
	failsSuccessfulHosts := step.Counts.Failed > unsuccessful
	if failsSuccessfulHosts || step.Has(fleet.OutputLost) {
		return errPermanent("only the leader disputes a successful result of command %s", c.ID)
	}

	for _, row := range v.Invocations(c.ID) {
		if !row.State.Final() || engine.EvidenceOf(v, c, &row) == engine.NeverStarted {
			continue
		}
		if err := t.confirmResult(v, c, &row); err != nil {
			return err
		}
	}
	return nil
}

// confirmResult requires the host's signature, unless this voter also saw the host offline.
func (t *Triggers) confirmResult(v state.View, c *fleet.Command, row *fleet.Invocation) error {
	host := c.Targets[row.Index]
	switch engine.EvidenceOf(v, c, row) {
	case engine.Signed:
		// A single compromised voter can make a host cancel, and the host then signs that result.
		if row.State == fleet.Cancelled && !cancelRequested(v, c) {
			return errPermanent("command %s was cancelled without a cancel request", c.ID)
		}
		return nil
	case engine.Unreachable:
		seen := t.hosts.get(topic{host: host})
		returnedMeanwhile := seen.status == back && seen.since.UnixNano() >= c.Created
		if seen.status == lost || returnedMeanwhile {
			return nil
		}
		return fleet.Errorf(fleet.Conflict, "this voter has not seen %s offline", v.NodeName(host))
	}
	return errPermanent("%s did not sign its result of command %s", v.NodeName(host), c.ID)
}

// cancelRequested reports whether an operator, or the execution that sent a command, cancelled it.
func cancelRequested(v state.View, c *fleet.Command) bool {
	if e := v.Execution(c.Execution); e != nil {
		if e.Halted || v.StoppedBy(e.ID) != "" {
			return true
		}
		if step := e.Step(c.ID); step != nil && step.Cancelled {
			return true
		}
	}
	return len(v.RequestsBelow(entry.KindCancelCommand, string(c.ID)+"/")) > 0
}
