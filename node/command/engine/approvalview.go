package engine

// This file describes an execution's request for approval to operators; approval.go decides it. The
// subject of a request is what would run. An approval lapses, and no longer counts, if the subject
// changes or its author stops being an approver.
//
// r.e is the execution. Its steps are numbered from 1, and roleStep is the request for a role that
// precedes them. A stamp is a time on the fleet's shared clock, in nanoseconds.

import (
	"cmp"
	"slices"
	"sync"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Approval returns an execution's pending approval request, or else its most recent one, or
// nil. The subject is included only if detailed is set.
func Approval(v state.View, row *state.Execution, in Input, detailed bool) *fleet.ApprovalView {
	r := newAnyRun(&run{View: v, in: in, e: row.Execution})
	step, approvers := raftfsm.Awaited(v, &row.Execution)
	view := &fleet.ApprovalView{Waiting: approvers != nil}
	if !view.Waiting {
		step, approvers = r.lastApprovalRequest()
	}
	if approvers == nil {
		return nil
	}

	view.Step = step
	view.Requester = raftfsm.Requester(v, &r.e)
	view.Approvers = *approvers
	view.Message = raftfsm.ApprovalMessage(v, &r.e, step)
	view.Answers = []fleet.AnswerView{} // not nil, even if there are none
	if !view.Waiting {
		view.Answers = append(view.Answers, r.answersAtEnd(step, approvers)...)
		return view
	}

	view.Expires = fleet.InstantOf(r.e.Due + int64(RequestLife))
	if step > roleStep {
		view.Expires = fleet.InstantOf(r.e.Steps[step-1].Deadline)
	}

	subject := sync.OnceValue(func() *plan { return r.planOf(step) })
	if detailed {
		r.describeSubject(view, subject())
	}
	view.Answers = append(view.Answers, r.answersWhileWaiting(step, approvers, subject)...)
	return view
}

// lastApprovalRequest returns the number and the approvers of the last step that asked for
// approval. approvers is nil if the execution never asked.
func (r *run) lastApprovalRequest() (step int, approvers *fleet.Approvers) {
	for i := range slices.Backward(r.e.Steps) {
		if r.e.Steps[i].Approvers != nil {
			return i + 1, r.e.Steps[i].Approvers
		}
	}
	if r.e.Role == "" {
		return 0, nil
	}

	// If the role had no approvers by the end of the request, use the original ones.
	asked := r.Signal(r.e.ID, fleet.SignalStart).Stamp
	ended := max(asked, r.waitedUntil(roleStep))
	return roleStep, cmp.Or(r.ApproversAt(r.e.Role, ended), r.ApproversAt(r.e.Role, asked))
}

// describeSubject adds the current subject of a waiting request to its view.
func (r *run) describeSubject(view *fleet.ApprovalView, subject *plan) {
	view.Subject = string(subject.text)
	if subject.err != nil {
		view.Obstacle = subject.err.Error()
		return
	}
	if view.Step > roleStep {
		asked := r.e.Steps[view.Step-1].Asked
		view.Changed = asked != "" && asked != subject.digest
	}
}

// answersAtEnd returns the answers to a step that has ended, oldest first.
func (r *run) answersAtEnd(step int, approvers *fleet.Approvers) (all []fleet.AnswerView) {
	for _, answer := range r.signedAnswers(step) {
		if answer.Approved {
			answer.Lapsed = r.lapsedAtEnd(step, approvers, answer.signal)
		}
		all = append(all, answer.AnswerView)
	}
	slices.SortStableFunc(all, compareAnswerTimes)
	return all
}

// lapsedAtEnd returns why an approval did not count when its step ended, or "". It is for
// display only: the subject can no longer be derived, so the newest approval's digest is used
// instead.
func (r *run) lapsedAtEnd(step int, approvers *fleet.Approvers, signal *state.Request) string {
	by, err := r.signer(signal)
	if err != nil {
		return ""
	}
	end := max(r.waitedUntil(step), signal.Stamp)
	if !r.wasApproverAt(by, approvers, end) {
		return lapsedApprover
	}

	approvals := r.RequestsBelow(entry.KindSignal, raftfsm.AnswerPrefix(r.e.ID, fleet.SignalApprove, step))
	newest := slices.MaxFunc(approvals, func(a, b *state.Request) int { return cmp.Compare(a.Stamp, b.Stamp) })
	own, _ := entry.ParseSignal(signal.Request) // Apply or Restore has parsed both
	last, _ := entry.ParseSignal(newest.Request)
	if own.SHA256 != last.SHA256 {
		return lapsedSubject
	}
	return ""
}

// waitedUntil returns the stamp at which a step stopped waiting for approvals.
func (r *run) waitedUntil(step int) int64 {
	var at int64
	switch {
	case step > roleStep:
		at = r.e.Steps[step-1].Ended
	case r.e.Approved != nil: // the approval of a role makes the execution due
		at = r.e.Due
	default: // the role was never approved
		at = r.e.Ended
	}
	if at == 0 { // the run was stopped but has not ended yet
		return r.in.Stamp
	}
	return at + r.in.Stamp - r.in.Time // convert from wall clock time to fleet time
}

// wasApproverAt reports whether the person behind a principal was an approver at stamp.
func (r *run) wasApproverAt(by *fleet.Operator, approvers *fleet.Approvers, stamp int64) bool {
	name, key := by.Name, by.Keys[0].ID()
	lease := r.Lease(key)
	if by.Login != nil {
		return r.ApprovalsValid(lease, stamp) && policy.IsApprover(approvers, by)
	}

	// A lease is a temporary key, so check the operator that it belongs to.
	if lease != nil {
		name, key = lease.Parent, lease.ParentKey
	}
	person, err := r.PrincipalAt(name, key, stamp)
	return err == nil && !person.Over(stamp) && policy.IsApprover(approvers, person)
}
