package raftfsm

// This file applies requests to cancel a command, and verifies them when a snapshot is restored. The
// snapshot may come from a compromised voter, which must be unable to forge or suppress a cancel.
// The signed requests are therefore stored, and the restorer compares the snapshot (r.step) with them
// and with this replica's own state (r.old).

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// cancelCommand marks a command's targets as canceled. Final invocations never change, so a
// repeated or late cancel is a no-op.
func cancelCommand(s *step, e *entry.CancelCommand, by *fleet.Operator) (string, error) {
	req, err := entry.ParseCancelCommand(e.Request)
	if err != nil {
		return "", err
	}
	c, err := s.FindCommand(fleet.CommandID(req.CommandId))
	if err != nil {
		return "", err
	}

	// Anyone may cancel their own command. For that of another operator, roles limit the hosts on
	// which it may be canceled. If they do not allow reading it, do not reveal that it exists.
	confined := by.Limited() && !s.SentBy(c, by)
	if confined && !newConfinement(s.View, by, s.stamp).canReadCommand(c) {
		return "", state.CommandNotFound(c.ID)
	}
	if err := checkCanCancel(s.View, by, c); err != nil {
		return "", err
	}

	covered, err := cancelScope(c, req)
	if err != nil {
		return "", err
	}
	if confined {
		if err := newConfinement(s.View, by, s.stamp).checkCancel(c, covered); err != nil {
			return "", err
		}
	}

	changed := s.moveRows(c, func(row fleet.Invocation) fleet.Invocation {
		if covered(row.Index) {
			row.State = row.State.Cancel()
		}
		return row
	})
	if changed {
		// Store only cancels that had an effect, so that there is at most one per target.
		s.storeRequest(entry.KindCancelCommand, cancelObject(c.ID, e.Proof), &e.Authority)
	}
	return string(c.ID), nil
}

// checkCanCancel checks that the operator sent the command or has the CancelCommand permission.
func checkCanCancel(v state.View, by *fleet.Operator, c *fleet.Command) error {
	// Before roles and leases existed, a matching name was enough. That still holds for an operator
	// who uses neither, so that old log entries keep their result.
	plainOperator := !by.Limited() && by.Parent == ""
	if plainOperator && c.Operator == by.Name {
		return nil
	}
	if v.SentBy(c, by) || policy.Of(by).Has(policy.CancelCommand) {
		return nil
	}

	return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException",
		"operator %q may only cancel their own commands, and %s was sent by %q", by.Name, c.ID, c.Operator).
		WithHint("ask an authorized operator to grant you the CancelCommand permission")
}

// cancelScope returns a predicate for the target indexes that a request cancels.
func cancelScope(c *fleet.Command, req *entry.CancelCommandV1) (func(index uint32) bool, error) {
	if len(req.InstanceIds) == 0 {
		return func(uint32) bool { return true }, nil
	}

	named := make(map[uint32]bool, len(req.InstanceIds))
	for _, id := range req.InstanceIds {
		index, ok := state.TargetIndex(c, fleet.NodeID(id))
		if !ok {
			return nil, fleet.CodeErrorf(fleet.Invalid, "InvalidInstanceId", "host %s is not a target of command %s", id, c.ID).
				WithHint("list its targets with: fleet command show %s", c.ID)
		}
		named[index] = true
	}
	return func(index uint32) bool { return named[index] }, nil
}

// cancelObject returns the object name of a stored cancel request. It includes the proof's
// digest, because a command can have several.
func cancelObject(id fleet.CommandID, proof []byte) string {
	return string(id) + "/" + fleet.Sum(proof).String()
}

// readCancel parses a stored cancel request whose proof is already verified.
func readCancel(row *state.Request) (*entry.CancelCommandV1, error) {
	req, err := entry.ParseCancelCommand(row.Request)
	if err != nil {
		return nil, err
	}
	if row.Object != cancelObject(fleet.CommandID(req.CommandId), row.Proof) {
		return nil, fmt.Errorf("the cancel request for command %s is stored under the wrong name %s", req.CommandId, row.Object)
	}
	return req, nil
}

// checkCancels verifies that a snapshot's unfinished invocations are marked canceled exactly
// where a signed request covers them. Final results cannot be verified and are trusted.
func (r *restorer) checkCancels() error {
	covered := map[fleet.CommandID][]func(uint32) bool{}
	for _, ev := range r.step.Requests() {
		if ev.Kind != entry.KindCancelCommand {
			continue
		}
		id, scope, err := r.verifyCancel(ev)
		if err != nil {
			return err
		}
		covered[id] = append(covered[id], scope)
	}

	for _, c := range r.step.OpenCommands() {
		if err := r.checkCancelledRows(c, covered[c.ID]); err != nil {
			return err
		}
	}
	return r.checkCancelsKept()
}

// verifyCancel checks that the signer of a stored cancel request was permitted to make it. It
// returns the command and the target indexes that the request covers.
func (r *restorer) verifyCancel(stored *state.Request) (fleet.CommandID, func(uint32) bool, error) {
	req, err := readCancel(stored)
	if err != nil {
		return "", nil, err
	}
	c := r.step.Command(fleet.CommandID(req.CommandId))
	if c == nil {
		return "", nil, fmt.Errorf("a cancel request refers to unknown command %s", req.CommandId)
	}
	if stored.Stamp < c.Created {
		return "", nil, fmt.Errorf("the cancel request for command %s predates the command", c.ID)
	}

	p, err := identity.ParseProof(stored.Proof)
	if err != nil {
		return "", nil, err
	}
	by, err := r.operatorAt(stored.Stamp)(p.Operator, p.Key)
	if err != nil {
		return "", nil, err
	}
	if err := checkCanCancel(r.step.View, by, c); err != nil {
		return "", nil, err
	}

	scope, err := cancelScope(c, req)
	return c.ID, scope, err
}

// checkCancelledRows compares a command's unfinished invocations with the scopes of its cancel requests.
func (r *restorer) checkCancelledRows(c *fleet.Command, scopes []func(uint32) bool) error {
	if len(scopes) == 0 && c.Count(fleet.CancelPending, fleet.CancelInProgress) == 0 {
		return nil
	}

	// A halted execution cancels its commands without a cancel request.
	e := r.step.Execution(c.Execution)
	halted := e != nil && cancelledStates(r.step.View, e, c) != nil

	for _, row := range r.step.Invocations(c.ID) {
		if row.State.Final() {
			continue
		}
		requested := slices.ContainsFunc(scopes, func(covers func(uint32) bool) bool { return covers(row.Index) })
		ignored := requested && !row.State.Cancelling()
		forged := !requested && !halted && row.State.Cancelling()
		if ignored || forged {
			return fmt.Errorf("target %d of command %s is %s, which does not match the signed cancel requests",
				row.Index, c.ID, row.State)
		}
	}
	return nil
}

// checkCancelsKept rejects a snapshot that contains a command but omits a cancel request that
// this replica has applied to it.
func (r *restorer) checkCancelsKept() error {
	for _, ev := range r.old.Requests() {
		if ev.Kind != entry.KindCancelCommand || r.step.Request(ev.Kind, ev.Object) != nil {
			continue
		}
		id, _, _ := strings.Cut(ev.Object, "/")
		if r.step.Command(fleet.CommandID(id)) != nil {
			return errors.New("command " + id + " was cancelled, but the snapshot omits the cancel request")
		}
	}
	return nil
}
