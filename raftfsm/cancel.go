package raftfsm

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
	if by.Limited() && !s.SentBy(c, by) && !confine(s.View, by, s.stamp).reads(c) {
		return "", state.CommandNotFound(c.ID)
	}
	if err := mayCancel(s.View, by, c); err != nil {
		return "", err
	}
	covered, err := cancelScope(c, req)
	if err != nil {
		return "", err
	}
	if by.Limited() && !s.SentBy(c, by) {
		if err := confine(s.View, by, s.stamp).cancel(c, covered); err != nil {
			return "", err
		}
	}
	if s.moveRows(c, func(row fleet.Invocation) fleet.Invocation {
		if covered(row.Index) {
			row.State = row.State.Cancel()
		}
		return row
	}) {
		// Store only cancels that had an effect, so that there is at most one per target.
		s.storeRequest(entry.KindCancelCommand, cancelObject(c.ID, e.Proof), &e.Authority)
	}
	return string(c.ID), nil
}

// mayCancel checks that the operator sent the command or has the CancelCommand permission.
func mayCancel(v state.View, by *fleet.Operator, c *fleet.Command) error {
	sameName := c.Operator == by.Name && !by.Limited() && by.Parent == "" // the rule that predates entry.RoleLevel
	if !sameName && !v.SentBy(c, by) && !policy.Of(by).Has(policy.CancelCommand) {
		return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", "operator %q may only cancel their own commands, and %s was sent by %q", by.Name, c.ID, c.Operator).
			WithHint("ask an authorized operator to grant you the CancelCommand permission")
	}
	return nil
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
		req, err := readCancel(ev)
		if err != nil {
			return err
		}
		c := r.step.Command(fleet.CommandID(req.CommandId))
		if c == nil {
			return fmt.Errorf("a cancel request refers to unknown command %s", req.CommandId)
		}
		if ev.Stamp < c.Created {
			return fmt.Errorf("the cancel request for command %s predates the command", c.ID)
		}
		p, err := identity.ParseProof(ev.Proof)
		if err != nil {
			return err
		}
		by, err := r.operatorAt(ev.Stamp)(p.Operator, p.Key)
		if err != nil {
			return err
		}
		if err := mayCancel(r.step.View, by, c); err != nil {
			return err
		}
		scope, err := cancelScope(c, req)
		if err != nil {
			return err
		}
		covered[c.ID] = append(covered[c.ID], scope)
	}
	for _, c := range r.step.OpenCommands() {
		scopes := covered[c.ID]
		if len(scopes) == 0 && c.Count(fleet.CancelPending, fleet.CancelInProgress) == 0 {
			continue
		}
		e := r.step.Execution(c.Execution)
		halted := e != nil && cancelledStates(r.step.View, e, c) != nil
		for _, row := range r.step.Invocations(c.ID) {
			cancelled := slices.ContainsFunc(scopes, func(covers func(uint32) bool) bool { return covers(row.Index) })
			if !row.State.Final() && cancelled != row.State.Cancelling() && (cancelled || !halted) {
				return fmt.Errorf("target %d of command %s is %s, which does not match the signed cancel requests", row.Index, c.ID, row.State)
			}
		}
	}
	return r.checkCancelsKept()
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
