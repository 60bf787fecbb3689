package console

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/approvals"
	"fleet/node/operator/audit"
	"fleet/node/spec/rolesummary"
)

var approvalRoutes = withoutLease(
	read("approvals.list", listApprovals),
	read("approvals.count", countApprovals),
	read("approvals.show", showApproval),
	action("approvals.approve", approve),
	action("approvals.deny", deny),
	read("approvals.history", listAnswered),
	read("approvals.allPending", listAllPending),
	read("approvals.allAnswered", listAllAnswered),
)

// An approvalRow is an execution that has asked for an approval.
type approvalRow struct {
	ID, Type, Name, Role, Lease, Reason string
	Status                              fleet.ExecutionStatus
	Due                                 fleet.Instant
	Approval                            fleet.ApprovalView // without its subject
	Missing                             int                // approvals still required
	Sentence                            string             // who wants what; set while the request waits

	Access  string // the accounts and hosts that Role gives, or gave when the request was decided
	Seconds int64  // how long temporary access lasts
}

// approvalRowOf returns nil if the execution has not asked for an approval.
func approvalRowOf(e fleet.ExecutionView) *approvalRow {
	if e.Approval == nil {
		return nil
	}

	row := &approvalRow{
		ID:       e.ExecutionId,
		Type:     e.Type,
		Name:     e.Name,
		Role:     e.Role,
		Lease:    e.Lease,
		Reason:   e.Reason,
		Status:   e.Status,
		Due:      e.Due,
		Approval: *e.Approval,
		Missing:  approvals.Missing(e.Approval),
		Access:   e.Access,
		Seconds:  e.Seconds,
	}
	row.Approval.Subject = ""

	if e.Approval.Waiting {
		request := audit.Request{Type: e.Type, Runbook: e.Name, Requester: string(e.Approval.Requester)}
		if asksForRole := e.Approval.Step == 0; asksForRole {
			request.Role = e.Role
			request.Access = e.Access
			request.Seconds = e.Seconds
		}
		row.Sentence = request.Question()
	}
	return row
}

// questionOf describes a request from its subject alone, so that an approver signs what they have read.
func questionOf(subject *fleet.Subject) string {
	request := audit.Request{Type: subject.Type, Runbook: subject.Name, Requester: string(subject.Requester)}
	if subject.Role != nil {
		request.Role = subject.Role.Name
		request.Access = rolesummary.Of(subject.Role.Rules)
	}
	if subject.Lease != nil {
		request.Seconds = subject.Lease.Seconds
	}
	return request.Question()
}

type approvalList struct {
	Requests []*approvalRow
	Total    int
}

func approvalRowsOf(all []fleet.ExecutionView) []*approvalRow {
	return slices.DeleteFunc(operator.Map(all, approvalRowOf), func(row *approvalRow) bool { return row == nil })
}

func approvalListOf(all []fleet.ExecutionView, err error) (approvalList, error) {
	rows := approvalRowsOf(all)
	return approvalList{first(rows, maxExecutions), len(rows)}, err
}

func listApprovals(ctx context.Context, c *caller, _ none) (approvalList, error) {
	return approvalListOf(approvals.Pending(ctx, c.api))
}

func listAnswered(ctx context.Context, c *caller, _ none) (approvalList, error) {
	return approvalListOf(approvals.Answered(ctx, c.api, maxExecutions))
}

// listAllPending and listAllAnswered serve downloads. The voters' limits on stored executions bound them.
func listAllPending(ctx context.Context, c *caller, _ none) ([]*approvalRow, error) {
	all, err := approvals.Pending(ctx, c.api)
	return approvalRowsOf(all), err
}

func listAllAnswered(ctx context.Context, c *caller, _ none) ([]*approvalRow, error) {
	const noLimit = 0
	all, err := approvals.Answered(ctx, c.api, noLimit)
	return approvalRowsOf(all), err
}

// countApprovals counts the requests that the caller can answer.
func countApprovals(ctx context.Context, c *caller, _ none) (n int, _ error) {
	all, err := approvals.Pending(ctx, c.api)
	for _, e := range all {
		if e.Approval != nil && e.Approval.Obstacle == "" {
			n++
		}
	}
	return n, err
}

// An approvalDetail is one approval request. Subject and Digest are set only while it is
// pending. Package approvals derives both from the same bytes, so the digest covers what the
// page displays.
type approvalDetail struct {
	approvalRow
	Subject *fleet.Subject
	Digest  string
}

func showApproval(ctx context.Context, c *caller, req executionID) (approvalDetail, error) {
	r, err := approvals.Get(ctx, c.api, req.ID)
	if err != nil {
		return approvalDetail{}, err
	}

	row := approvalRowOf(r.Execution)
	if row == nil {
		return approvalDetail{}, fleet.Errorf(fleet.NotFound, "%s has not asked for an approval", r.Execution.ExecutionId)
	}
	if r.Subject != nil {
		row.Sentence = questionOf(r.Subject)
	}
	return approvalDetail{*row, r.Subject, r.Digest}, nil
}

type approvalAnswer struct {
	ID      string
	Step    int
	Comment string
}

type approvalConsent struct {
	approvalAnswer
	Digest string // digest of the subject that the page displayed
}

// approve approves the digest that the page displayed. It does not fetch the subject again,
// because the subject may have changed since the operator reviewed it.
func approve(ctx context.Context, c *caller, req approvalConsent) (none, error) {
	if req.Digest == "" {
		return none{}, operator.Usagef("an approval requires the digest of what was displayed").WithHint("reload the page")
	}
	return none{}, approvals.Approve(ctx, c.api, req.ID, req.Step, req.Digest, req.Comment)
}

func deny(ctx context.Context, c *caller, req approvalAnswer) (none, error) {
	return none{}, approvals.Deny(ctx, c.api, req.ID, req.Step, req.Comment)
}
