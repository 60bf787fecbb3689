// Package approvals lists and answers requests for approval, and asks for temporary access.
//
// An approver signs the digest of a subject. Get parses and hashes the same bytes, so that
// a voter cannot show one subject and obtain a signature for another.
package approvals

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/wire"
	"fleet/node/operator"
	"fleet/node/operator/executions"
	"fleet/node/spec/runbook"
	"fleet/node/trust/ops"
)

// Pending returns the executions that are awaiting approval, newest first. The results omit
// the approval's subject; use Get to read it.
func Pending(ctx context.Context, api *client.Client) ([]fleet.ExecutionView, error) {
	return api.Executions(ctx, fleet.DescribeExecutionsRequest{Approvals: true}, 0)
}

// Answered returns the requests that no longer wait, newest first. It searches the newest limit
// executions of each type that can need an approval.
func Answered(ctx context.Context, api *client.Client, limit int) (all []fleet.ExecutionView, _ error) {
	for _, typ := range []string{fleet.AccessType, fleet.RolloutType, fleet.RunbookType} {
		found, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{Type: typ}, limit)
		if err != nil {
			return nil, err
		}
		for _, v := range found {
			if v.Approval != nil && !v.Approval.Waiting {
				all = append(all, v)
			}
		}
	}

	slices.SortStableFunc(all, func(a, b fleet.ExecutionView) int { return cmp.Compare(b.Due, a.Due) })
	return all, nil
}

// WaitingBelow returns the child runs, at any depth, that are awaiting approval. id is their
// ancestor's ID, or a prefix of it.
func WaitingBelow(ctx context.Context, api *client.Client, id string) ([]fleet.ExecutionView, error) {
	all, err := Pending(ctx, api)
	prefix := strings.ToLower(strings.TrimSpace(id))

	tree := runTree{api: api, parents: map[string]string{}}
	unrelated := func(v fleet.ExecutionView) bool { return !tree.hasAncestor(ctx, &v, prefix) }
	return slices.DeleteFunc(all, unrelated), err
}

// A runTree looks up the parents of runs. It caches them, because runs share ancestors.
type runTree struct {
	api     *client.Client
	parents map[string]string
}

// hasAncestor reports whether the ID of one of v's ancestors starts with prefix.
func (t runTree) hasAncestor(ctx context.Context, v *fleet.ExecutionView, prefix string) bool {
	ancestor := parentOf(v)
	for depth := 0; ancestor != "" && depth <= runbook.MaxNesting; depth++ {
		if strings.HasPrefix(ancestor, prefix) {
			return true
		}
		ancestor = t.parent(ctx, ancestor)
	}
	return false
}

func (t runTree) parent(ctx context.Context, run string) string {
	if _, known := t.parents[run]; !known {
		t.parents[run] = "" // stays empty if the approver may not read this run
		if r, err := Get(ctx, t.api, run); err == nil {
			t.parents[run] = parentOf(&r.Execution)
		}
	}
	return t.parents[run]
}

// parentOf returns the ID of the run that started an execution, or "".
func parentOf(v *fleet.ExecutionView) string {
	if v.Run == nil {
		return ""
	}
	return v.Run.Parent
}

// Request is an execution with what its approvers are asked to permit.
type Request struct {
	Execution fleet.ExecutionView `json:"Execution"` // Approval is nil if no approval was requested

	// Subject and Digest are set only while approval is pending. Digest is the hex SHA-256 of the
	// encoded Subject.
	Subject *fleet.Subject `json:"Subject,omitempty"`
	Digest  string         `json:"Digest,omitempty"`
}

var idPrefix = lazyregexp.New(`^[0-9a-f]{8}(-[0-9a-f-]*)?$`)

// Get returns the request of the execution whose ID is id, or starts with it.
func Get(ctx context.Context, api *client.Client, id string) (*Request, error) {
	const hint = "list pending requests with: fleet approve"
	id = strings.ToLower(strings.TrimSpace(id))
	if !idPrefix.MatchString(id) {
		return nil, operator.Usagef("invalid request ID %q: expected an ID, or at least its first 8 characters", id).WithHint(hint)
	}

	// Two results are enough to detect an ambiguous prefix.
	found, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{ExecutionId: id}, 2)
	switch {
	case fleet.KindOf(err) == fleet.NotFound, err == nil && len(found) == 0:
		return nil, fleet.Errorf(fleet.NotFound, "request %s not found", id).WithHint(hint)
	case err != nil:
		return nil, err
	case len(found) > 1:
		return nil, fleet.Errorf(fleet.Invalid, "several IDs start with %s", id).
			WithHint("list the full IDs with: fleet approve -o name")
	case !strings.HasPrefix(found[0].ExecutionId, id):
		return nil, fleet.Errorf(fleet.Invalid, "the voter returned %s instead of request %s", found[0].ExecutionId, id)
	}
	return parse(found[0])
}

func parse(view fleet.ExecutionView) (*Request, error) {
	r := &Request{Execution: view}
	a := view.Approval
	if a == nil || !a.Waiting || a.Subject == "" {
		return r, nil
	}

	// Reject unknown fields: the user would approve them without having seen them.
	subject := new(fleet.Subject)
	if err := wire.StrictJSON([]byte(a.Subject), subject); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot read what request %s would permit: %w", view.ExecutionId, err).
			WithHint("use the same version of fleet as the voters")
	}
	if subject.Execution != view.ExecutionId || subject.Step != a.Step {
		return nil, fleet.Errorf(fleet.Invalid, "the voter returned the subject of another request or step for %s", view.ExecutionId)
	}

	r.Subject = subject
	r.Digest = fleet.Sum([]byte(a.Subject)).String()
	return r, nil
}

// Approve approves the subject that digest identifies. id is the full execution ID, and step
// is the step number from the subject.
func Approve(ctx context.Context, api *client.Client, id string, step int, digest, comment string) error {
	_, err := api.SignalExecution(ctx, fleet.SignalExecutionRequest{
		Action:      fleet.SignalApprove,
		ExecutionId: id,
		Step:        step,
		SHA256:      digest,
		Comment:     comment,
	})
	return err
}

// Deny rejects a request. One denial is final.
func Deny(ctx context.Context, api *client.Client, id string, step int, comment string) error {
	_, err := api.SignalExecution(ctx, fleet.SignalExecutionRequest{
		Action:      fleet.SignalDeny,
		ExecutionId: id,
		Step:        step,
		Comment:     comment,
	})
	return err
}

// Missing returns how many more people must approve.
func Missing(a *fleet.ApprovalView) int {
	missing := a.Approvers.Required
	for _, answer := range a.Answers {
		if answer.Approved && answer.Lapsed == "" {
			missing--
		}
	}
	return max(0, missing)
}

// Wait returns an execution once it has ended, or once a runbook or rollout has its approval.
// progress receives each state before that, or the error of an attempt that will be repeated.
func Wait(ctx context.Context, api *client.Client, id string, progress func(*fleet.ExecutionView, error)) (*fleet.ExecutionView, error) {
	return waitFor(ctx, api, id, progress, func(v *fleet.ExecutionView) bool { return v.Type != fleet.AccessType && Approved(v) })
}

// Approved reports whether the voters have acted on the approval of an execution's last request.
func Approved(v *fleet.ExecutionView) bool {
	switch a := v.Approval; {
	case a == nil || a.Waiting:
		return false
	case a.Step > 0: // the request is for one step, counted from 1
		return a.Step <= len(v.Steps) && v.Steps[a.Step-1].Status == fleet.ExecutionSuccess
	}

	// The request is for the whole execution, which starts only once it is approved.
	return len(v.Steps) > 0 || v.Status == fleet.ExecutionInProgress || v.Status == fleet.ExecutionSuccess
}

// Command waits until an approved rollout has sent its first command, and returns its ID.
func Command(ctx context.Context, api *client.Client, id string) (fleet.CommandID, error) {
	sent := func(v *fleet.ExecutionView) bool { return len(v.Steps) > 0 && v.Steps[0].CommandId != "" }
	v, err := waitFor(ctx, api, id, func(*fleet.ExecutionView, error) {}, sent)
	switch {
	case err != nil:
		return "", err
	case sent(v):
		return v.Steps[0].CommandId, nil
	case len(v.Steps) > 0:
		v.Reason = cmp.Or(v.Steps[0].Reason, v.Reason)
	}
	return "", Ended(v)
}

// waitFor returns an execution once it has ended or done accepts it.
func waitFor(ctx context.Context, api *client.Client, id string, progress func(*fleet.ExecutionView, error),
	done func(*fleet.ExecutionView) bool) (*fleet.ExecutionView, error) {
	var accepted *fleet.ExecutionView
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// executions.Wait continues until the execution ends, so cancel it to return earlier.
	ended, err := executions.Wait(ctx, api, id, func(v *fleet.ExecutionView, err error) {
		if v != nil && done(v) {
			accepted = v
			cancel()
			return
		}
		progress(v, err)
	})
	if accepted != nil {
		return accepted, nil
	}
	return ended, err
}

// Refusal returns the reason why a request ended unapproved, or nil if it is approved or still
// pending.
func Refusal(v *fleet.ExecutionView) error {
	if denial := Denial(v.Approval); denial != nil {
		message := fmt.Sprintf("request %.8s was denied by %s: %s", v.ExecutionId, denial.Person, denial.Comment)
		return fleet.Errorf(fleet.Other, "%s", strings.TrimSuffix(message, ": ")) // the comment may be empty
	}

	switch {
	case Approved(v), !v.Status.Final():
		return nil
	case v.StoppedBy != "":
		return fleet.Errorf(fleet.Other, "request %.8s was withdrawn by %s", v.ExecutionId, v.StoppedBy)
	}
	return Ended(v)
}

// Ended returns the status of an execution that did not succeed, with its reason.
func Ended(v *fleet.ExecutionView) error {
	message := fmt.Sprintf("request %.8s ended as %s: %s", v.ExecutionId, v.Status, v.Reason)
	return fleet.Errorf(fleet.Other, "%s", strings.TrimSuffix(message, ": ")) // the reason may be empty
}

// Denial returns the answer that rejected a request, or nil. a may be nil.
func Denial(a *fleet.ApprovalView) *fleet.AnswerView {
	if a == nil {
		return nil
	}
	for i := range a.Answers {
		if !a.Answers[i].Approved && a.Answers[i].Lapsed == "" {
			return &a.Answers[i]
		}
	}
	return nil
}

// HasApproved reports whether the caller, or the issuer of the caller's lease, has given an
// approval that is still valid.
func HasApproved(ctx context.Context, api *client.Client, a *fleet.ApprovalView) (bool, error) {
	var who fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who); err != nil {
		return false, err
	}
	caller := fleet.Operator{Name: who.Operator, Parent: who.Parent, Login: who.Login}
	return slices.ContainsFunc(a.Answers, func(answer fleet.AnswerView) bool {
		return answer.Person == caller.Person() && answer.Approved && answer.Lapsed == ""
	}), nil
}

// Who describes approvers, such as "2 of alice, role:dba".
func Who(a *fleet.Approvers) string {
	if len(a.From) == 1 && a.Required == 1 && !strings.HasPrefix(a.From[0], fleet.RolePrefix) {
		return a.From[0]
	}
	return fmt.Sprintf("%d of %s", a.Required, strings.Join(a.From, ", "))
}
