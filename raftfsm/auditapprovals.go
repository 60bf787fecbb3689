package raftfsm

// An answer to a request for approval names only the request's ID, and a session names only the
// temporary key (lease) that opened it. The state connects them, but it soon drops old requests, and
// roles change. So this file copies the facts into each audit line while they are still known.

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/shorten"
	"fleet/node/spec/rolesummary"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// roleStep is the step number of the request for a role. The steps of a runbook are numbered from 1.
const roleStep = 0

// addApprovalRequest describes the request that an applied signal makes, answers or withdraws.
func (s *step) addApprovalRequest(a *fleet.Activity, signal *entry.Signal) {
	if s.Features() < auditApprovalsLevel {
		return
	}

	req, _ := entry.ParseSignal(signal.Request) // cannot fail: applySignal has parsed it
	row := s.Execution(s.object)
	if row == nil || req.Step > len(row.Steps) {
		return
	}
	e := &row.Execution
	isAnswer := req.Action == fleet.SignalApprove || req.Action == fleet.SignalDeny
	if !isAnswer && e.Role == "" {
		return
	}

	a.SetDetail(fleet.DetailApprovalID, e.ID)
	a.SetDetail(fleet.DetailApprovalType, e.Type)
	a.SetDetail(fleet.DetailApprovalRequester, string(Requester(s.View, e)))
	a.SetDetail(fleet.DetailApprovalReason, approvalText(ApprovalMessage(s.View, e, req.Step)))
	if e.Type == fleet.RunbookType {
		a.SetDetail(fleet.DetailApprovalRunbook, e.Name)
	}

	// The approvers of a runbook's step do not decide on its role.
	if req.Step != roleStep {
		return
	}
	a.SetDetail(fleet.DetailApprovalRole, e.Role)
	if seconds := requestedSeconds(s.View, e); seconds > 0 {
		a.SetDetail(fleet.DetailApprovalSeconds, strconv.FormatInt(seconds, 10))
	}

	// Once the voters have acted on the request, the role may no longer be what the approvers saw.
	if undecided := e.Sequence == 0; undecided {
		access := rolesummary.Of(s.RulesAt(e.Role, state.Present))
		a.SetDetail(fleet.DetailApprovalAccess, approvalText(access))
	}
}

// requestedSeconds returns how long the access that an execution asks for lasts, or 0.
func requestedSeconds(v state.View, e *fleet.Execution) int64 {
	start := v.Signal(e.ID, fleet.SignalStart)
	if e.Type != fleet.AccessType || start == nil {
		return 0
	}

	req, _ := entry.ParseSignal(start.Request) // cannot fail: Apply or Restore has parsed it
	var access struct{ Seconds int64 }
	if err := json.Unmarshal([]byte(req.Content), &access); err != nil {
		return 0 // the voters will fail this request
	}
	return access.Seconds
}

// addCommandApprovals adds the approval that allowed a new command or session to its line.
func (s *step) addCommandApprovals() {
	if s.Features() < auditApprovalsLevel {
		return
	}

	for i := range s.records {
		r := &s.records[i]
		startsCommand := r.Action == entry.KindSendCommand.Operation() || r.Action == fleet.ActionStartSession
		if !startsCommand || r.Voter != "" { // a voter's own report, such as a denial, starts nothing
			continue
		}
		c := s.Command(fleet.CommandID(r.Target))
		if c == nil {
			continue
		}

		ApprovalOfCommand(s.View, c).AddTo(&r.Activity)
	}
}

// ApprovalOfCommand returns the approval that allowed a command or session, or the zero value.
// Of several, it returns the most recent.
func ApprovalOfCommand(v state.View, c *fleet.Command) fleet.CommandApproval {
	if c.Execution == "" {
		return ApprovalOfLease(v, signingLease(v, c))
	}

	row := v.Execution(c.Execution)
	if row == nil {
		return fleet.CommandApproval{}
	}
	for run := range v.Lineage(&row.Execution) {
		if step, found := lastApprovedStep(run); found {
			return approvalOfStep(v, run, step)
		}
	}

	// No one approved the run itself, but someone may have started it with approved access.
	if v.ExecutionStarter(c.Execution) == "" {
		return fleet.CommandApproval{}
	}
	return ApprovalOfLease(v, requestingLease(v, &row.Execution))
}

// signingLease returns the lease that sent a command, or nil.
func signingLease(v state.View, c *fleet.Command) *state.Lease {
	signed := v.Request(entry.KindSendCommand, string(c.ID))
	if signed == nil {
		return nil
	}
	proof, err := identity.ParseProof(signed.Proof)
	if err != nil {
		return nil // no operator signed the command
	}
	return v.Lease(proof.Key)
}

// lastApprovedStep returns the latest approval of a run that has started.
func lastApprovedStep(e *fleet.Execution) (step int, found bool) {
	for i, s := range slices.Backward(e.Steps) {
		if s.Approvers != nil && s.Status == fleet.ExecutionSuccess {
			return i + 1, true
		}
	}
	return roleStep, e.Role != ""
}

// ApprovalOfLease returns the approval that yielded a lease. l may be nil.
func ApprovalOfLease(v state.View, l *state.Lease) fleet.CommandApproval {
	if l == nil || l.Execution == "" {
		return fleet.CommandApproval{}
	}
	if row := v.Execution(l.Execution); row != nil {
		return approvalOfStep(v, &row.Execution, roleStep)
	}
	return fleet.CommandApproval{ExecutionId: l.Execution, Role: strings.Join(l.Roles, ",")}
}

func approvalOfStep(v state.View, e *fleet.Execution, step int) fleet.CommandApproval {
	approvers := strings.Join(finalApprovers(v, e.ID, step), ",")
	approval := fleet.CommandApproval{
		ExecutionId: e.ID,
		ApprovedBy:  approvalText(approvers),
		Reason:      approvalText(ApprovalMessage(v, e, step)),
	}
	if step == roleStep {
		approval.Role = e.Role
	}
	return approval
}

// finalApprovers returns the people who approved a step in its final form.
//
// Each approval has the digest of what its author saw, and that can change while a request waits.
// The newest approval ended the wait, so anyone with another digest approved something else.
func finalApprovers(v state.View, id string, step int) (people []string) {
	approvals := v.RequestsBelow(entry.KindSignal, AnswerPrefix(id, fleet.SignalApprove, step))
	if len(approvals) == 0 {
		return nil
	}

	newest := slices.MaxFunc(approvals, func(a, b *state.Request) int { return cmp.Compare(a.Stamp, b.Stamp) })
	finalDigest := approvedDigest(newest)
	for _, approval := range approvals {
		if approvedDigest(approval) == finalDigest {
			people = append(people, string(v.PersonOf(approval.Proof)))
		}
	}
	return people
}

func approvedDigest(approval *state.Request) string {
	req, _ := entry.ParseSignal(approval.Request) // cannot fail: Apply or Restore has parsed it
	return req.SHA256
}

// approvalText limits a text, so that it leaves room for the other details of an audit line.
func approvalText(text string) string { return shorten.Text(text, fleet.MaxApprovalText) }
