package statewriter

// This file validates maintenance windows and signals on the leader, before they are committed.
//
// An execution is one run of a window or runbook, and a signal is an operator's request to start,
// stop, approve or deny one. A proof is the operator's signature on a request. Apply is the state
// machine's handling of the committed entry, which has checks of its own.

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// maxBacklog is how long ago the second run of a new schedule may have been due.
const maxBacklog = 24 * time.Hour

// ownerOf returns the owner of a definition's new version: the operator with whose permissions it
// runs. It also rejects a signer whose roles do not allow the operation. Call it before other checks,
// whose errors reveal which objects exist.
func (w *Writer) ownerOf(v state.View, operation string, item *entry.DefineItemV1, proof []byte) (*fleet.Operator, error) {
	signer, err := w.signer(proof)
	if err != nil {
		return nil, err
	}
	if signer.Limited() {
		if err := policy.Of(signer).Check(policy.Request{Operation: operation, Name: item.Name}); err != nil {
			return nil, err
		}
	}

	if name := item.Attributes[fleet.OwnerAttribute]; name != "" {
		return raftfsm.CheckOwner(v, signer, name, w.cfg.Now().UnixNano())
	}
	return signer, nil
}

// checkWindow rejects a window that could not run now, before it is stored.
func (w *Writer) checkWindow(item *entry.DefineItemV1, content, proof []byte) error {
	store := w.cfg.FSM.Store().Snapshot()
	now := w.cfg.Now().UnixNano()
	owner, err := w.ownerOf(store.View, policy.DefineWindow, item, proof)
	if err != nil {
		return err
	}

	parsed, err := window.Parse(content)
	if err != nil {
		return withField(err)
	}
	since := window.Since(item.Attributes, now)
	calendar, err := window.CalendarOf(parsed, since)
	if err != nil {
		return withField(err)
	}

	// Reject a schedule that starts far in the past. The voters would record every run since then
	// as missed, which delays other windows.
	old := store.Window(item.Name)
	newStart := old == nil || old.Attributes[window.SinceAttribute] != item.Attributes[window.SinceAttribute]
	if newStart {
		secondRun := calendar.Next(calendar.Next(since))
		if !secondRun.IsZero() && w.cfg.Wall().Sub(secondRun) > maxBacklog {
			return fleet.Errorf(fleet.Invalid,
				"the schedule would count from %s, which is too far in the past: check the client's clock",
				since.UTC().Format(window.TimeLayout))
		}
	}
	return withField(engine.Check(store.View, parsed, owner))
}

// withField puts the field that an error is about into its message. Only the message of a
// fleet.Error reaches the caller, not the text of what wraps it.
func withField(err error) error {
	inner, ok := errors.AsType[*fleet.Error](err)
	if !ok {
		return err
	}
	return fleet.CodeErrorf(inner.Kind, inner.Code, "%w", err)
}

func (w *Writer) signalExecution(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseSignal(body)
	if err != nil {
		return nil, err
	}

	signal := &entry.Signal{Authority: w.newAuthority(body, proof)}
	if id, isRetry := w.answerToRetry(signal, proof); isRetry {
		return json.Marshal(fleet.SignalExecutionResult{ExecutionId: id.(string)})
	}
	if err := w.checkSignal(ctx, req, proof); err != nil {
		return nil, err
	}

	id, err := proposeAs[string](ctx, w, signal)
	if err != nil {
		return nil, err
	}
	return json.Marshal(fleet.SignalExecutionResult{ExecutionId: id})
}

// checkSignal rejects a signal early if the voters would decline or ignore it, so that the operator
// gets the reason. It checks only approvals, and starts that carry their own content.
func (w *Writer) checkSignal(ctx context.Context, req *entry.SignalV1, proof []byte) error {
	if req.Content == "" && req.Action != fleet.SignalApprove {
		return nil
	}

	by, err := w.signer(proof)
	if err != nil {
		return err
	}

	in := engine.Input{Time: w.cfg.Wall().UnixNano(), Stamp: w.cfg.Now().UnixNano()}
	in.Eligible, err = w.Eligible(ctx)
	if err != nil {
		return err
	}

	view := w.cfg.FSM.Store().Snapshot().View
	if req.Action == fleet.SignalStart {
		return policy.WithTemplateRemedy(withField(engine.CheckStart(view, req, by, in)))
	}
	return checkApprovalSubject(view, req, by, in)
}

// checkApprovalSubject rejects an approval if what would run has changed since the approver saw
// it. The subject is the text that describes what would run, and the request has the digest of the
// one that was shown. Any other problem is left to Apply.
func checkApprovalSubject(v state.View, req *entry.SignalV1, by *fleet.Operator, in engine.Input) error {
	row := v.Execution(req.ExecutionId)
	if row == nil {
		return nil
	}

	const withSubject = true
	approval := engine.Approval(v, row, in, withSubject)
	stepAwaitsApproval := approval != nil && approval.Waiting && approval.Step == req.Step
	if !stepAwaitsApproval {
		return nil
	}
	if denial := raftfsm.MayAnswer(v, by, &row.Execution, &approval.Approvers, state.Present); denial != nil {
		return nil // Apply reports the denial
	}

	if fleet.Sum([]byte(approval.Subject)).String() != req.SHA256 {
		return fleet.Errorf(fleet.Conflict, "what would run has changed since it was shown").
			WithHint("review it again: fleet approve %s", row.ID[:8])
	}
	return nil
}
