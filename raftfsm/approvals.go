package raftfsm

// This file checks permissions to request and answer approvals. Apply only stores the answers.
// Each voter counts them in node/command/engine, against the work that it derives from its own
// state.
//
// An execution can need approval in two places: before it starts, if it asks for a role that has
// approvers, and at an approval step of a runbook. No one may approve their own request, not even
// with another key. So the checks look through leases, which are temporary keys, to the person behind
// them. A lease has a Parent. It also has a Login if a person got it by logging in, or a Creator if
// an operator issued it for a service account.

import (
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// checkCanRequestApproval checks that a principal may request approval from a role's approvers.
func checkCanRequestApproval(v state.View, by *fleet.Operator, req *entry.SignalV1) error {
	// To request a role, the principal must hold it, subject to approval. Test that by comparing the
	// principal with an imaginary lease that has only this role.
	holder := v.WithRules(&fleet.Operator{Roles: []string{req.Role}, Parent: by.Name}, state.Present)
	role := holder.Held[0]
	exists := role.Rules != nil
	_, lacks := policy.Of(by).Lacks(policy.Of(holder))

	switch {
	case !exists && policy.Of(by).Has(policy.ReadFleet):
		// Only a principal that can list roles learns that this one does not exist.
		return fleet.Errorf(fleet.NotFound, "role %q not found", req.Role).WithHint("list them with: fleet role ls")
	case !exists || lacks:
		return policy.Denied("operator %q may not ask for role %s without holding it", by.Name, req.Role)
	case role.Approvers == nil:
		return fleet.Errorf(fleet.Invalid, "role %s has no approvers, so its holders need no approval", req.Role)
	case req.Type == fleet.AccessType && isDelegatedLease(by):
		return policy.Denied("lease %q cannot ask for another lease: use the key of operator %q", by.Name, by.Parent)
	}
	return nil
}

// isDelegatedLease reports whether a principal is a lease other than a person's login.
func isDelegatedLease(o *fleet.Operator) bool { return o.Parent != "" && o.Login == nil }

// Awaited returns what an execution is waiting for. Steps are numbered from 1.
//
//	step  approvers  meaning
//	0     nil        it needs no answer
//	0     set        it needs approval of the requested role, before any step
//	N     set        step N needs approval
//	N     nil        step N is paused until an operator resumes it
func Awaited(v state.View, e *fleet.Execution) (step int, _ *fleet.Approvers) {
	if !e.Open() || v.StoppedBy(e.ID) != "" {
		return 0, nil
	}
	if e.Sequence == 0 && e.Role != "" { // the voters have not recorded any progress yet
		return 0, v.ApproversAt(e.Role, state.Present)
	}
	if len(e.Steps) == 0 {
		return 0, nil
	}

	last := &e.Steps[len(e.Steps)-1]
	waitsForLock := last.Lock != nil
	if last.Status != fleet.ExecutionWaiting || waitsForLock {
		return 0, nil
	}
	return len(e.Steps), last.Approvers
}

// Requester returns the person who requested an execution, and who therefore cannot approve it.
func Requester(v state.View, e *fleet.Execution) fleet.OperatorName {
	if e.Run != nil {
		return e.Run.Requester
	}
	if start := v.Signal(e.ID, fleet.SignalStart); start != nil {
		return v.PersonOf(start.Proof)
	}
	if version := v.SourceOf(e); version != nil {
		return v.PersonOf(v.DefineRequest(version.Index).Proof)
	}
	return ""
}

// requestingLease returns the lease that started an execution or stored its trigger, or nil.
func requestingLease(v state.View, e *fleet.Execution) *state.Lease {
	// A child run is requested through its outermost ancestor.
	for run := range v.Lineage(e) {
		e = run
	}

	var proof []byte
	if start := v.Signal(e.ID, fleet.SignalStart); start != nil {
		proof = start.Proof
	} else if version := v.SourceOf(e); version != nil {
		proof = v.DefineRequest(version.Index).Proof
	}

	if p, err := identity.ParseProof(proof); err == nil {
		return v.Lease(p.Key)
	}
	return nil
}

// MayAnswer checks that a principal, as of stamp, is one of the given approvers.
func MayAnswer(v state.View, by *fleet.Operator, e *fleet.Execution, approvers *fleet.Approvers, stamp int64) error {
	denied := func(format string, args ...any) error {
		return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", format, args...)
	}

	requester := Requester(v, e)
	if by.Person() == requester {
		return denied("%s asked for this, and cannot also approve or deny it", requester)
	}
	if l := requestingLease(v, e); l != nil && l.Creator == by.Person() {
		return denied("%s created lease %s, which asked for this, and cannot also approve or deny it", l.Creator, l.Name)
	}
	if by.Creator != "" {
		return denied("lease %s belongs to a service account, which cannot be an approver", by.Name)
	}

	// A lease other than a login answers for the principal that issued it.
	person := by
	if isDelegatedLease(by) {
		lease := v.Lease(by.Keys[0].ID())
		var err error
		person, err = v.PrincipalAt(lease.Parent, lease.ParentKey, stamp)
		if err != nil {
			return err
		}

		// A narrower lease is meant for delegation, so its holder may not be the approver.
		_, narrower := policy.Of(by).Lacks(policy.Of(person))
		grantedByApproval := lease.Attestation != nil
		if narrower || grantedByApproval {
			return denied("lease %s cannot answer for %s: that requires their own key, or a lease with all of their permissions",
				by.Name, by.Parent)
		}
	}

	if !policy.IsApprover(approvers, person) {
		return denied("%s is not one of the approvers: %s", person.Name, fleet.FewOf(approvers.From))
	}
	return nil
}

// isApprover reports whether a principal is an approver of an execution, now or at an earlier step.
func isApprover(v state.View, by *fleet.Operator, e *fleet.Execution) bool {
	asked := func(a *fleet.Approvers) bool { return a != nil && MayAnswer(v, by, e, a, state.Present) == nil }
	if e.Role != "" && asked(v.ApproversAt(e.Role, state.Present)) {
		return true
	}
	return slices.ContainsFunc(e.Steps, func(step fleet.ExecutionStep) bool { return asked(step.Approvers) })
}

// AnswerPrefix returns the object name prefix of a step's stored answers with the given action.
func AnswerPrefix(id, action string, step int) string {
	return fmt.Sprintf("%s/%d/", state.SignalObject(id, action), step)
}

// answerObject returns the object name for an answer, which is unique per person, step and action.
func answerObject(v state.View, req *entry.SignalV1, proof []byte) string {
	return AnswerPrefix(req.ExecutionId, req.Action, req.Step) + string(v.PersonOf(proof))
}

// storeAnswerSignal stores an approve, deny or resume signal. It is idempotent.
func (s *step) storeAnswerSignal(req *entry.SignalV1, e *entry.Signal, by *fleet.Operator) error {
	row := s.Execution(req.ExecutionId)
	if row == nil || !ReadsExecution(s.View, by, &row.Execution) {
		return state.ExecutionNotFound(req.ExecutionId)
	}

	object := answerObject(s.View, req, e.Proof)
	if old := s.Request(entry.KindSignal, object); old != nil {
		if was, err := entry.ParseSignal(old.Request); err == nil && was.SHA256 == req.SHA256 {
			return nil // this person has already given the same answer to the same work
		}
	}
	if err := s.checkAnswer(req, &row.Execution, by); err != nil {
		return err
	}

	s.storeRequest(entry.KindSignal, object, &e.Authority)
	answered := *row
	answered.Stamp = s.stamp
	s.PutExecution(&answered) // wakes the scheduler
	return nil
}

// checkAnswer checks that an execution is waiting for an answer, and that the principal may give it.
func (s *step) checkAnswer(req *entry.SignalV1, e *fleet.Execution, by *fleet.Operator) error {
	step, approvers := Awaited(s.View, e)

	if req.Action == fleet.SignalResume {
		paused := step != 0 && approvers == nil
		if !paused || step != req.Step {
			return fleet.Errorf(fleet.Conflict, "run %s is not paused at step %d", e.ID, req.Step)
		}
		if !Controls(s.View, by, e) {
			return policy.Denied("operator %q may not resume run %s: that requires %s", by.Name, e.ID, policy.SignalExecution)
		}
		return nil
	}

	if approvers == nil || step != req.Step {
		return fleet.Errorf(fleet.Conflict, "%s is not waiting for this approval", e.ID).
			WithHint("list what is waiting with: fleet approve")
	}
	return MayAnswer(s.View, by, e, approvers, state.Present)
}

// ApprovalMessage returns the text shown to a step's approvers: the step's message, or the
// requester's reason.
func ApprovalMessage(v state.View, e *fleet.Execution, step int) string {
	if step > 0 {
		return e.Steps[step-1].Message
	}
	if start := v.Signal(e.ID, fleet.SignalStart); start != nil {
		if req, err := entry.ParseSignal(start.Request); err == nil {
			return req.Comment
		}
	}
	return ""
}
