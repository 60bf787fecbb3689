package engine

// This file counts approvals. An execution can wait for them before it starts, if it requests a
// role, and at the approval steps of a runbook. Approvers answer with signed requests (signals).
// An approval names the digest of the subject, which describes what would run. It lapses if this
// voter derives a different subject, or if its author is no longer an approver.
//
// r.e is the execution, and r.plan computes a subject. A stamp is a time on the fleet's shared
// clock, in nanoseconds. r.in.Stamp is the current one, and r.in.Time is the wall clock.

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// RequestLife is how long a request for a role waits for its approvers.
const RequestLife = 24 * time.Hour

// roleStep is the step number of the request for a role. The steps of a runbook are numbered from
// 1, so step n is Steps[n-1].
const roleStep = 0

// checkEnoughApprovers returns an error if too few approvers are eligible to reach the required count.
func (r *run) checkEnoughApprovers(approvers *fleet.Approvers) error {
	requester := raftfsm.Requester(r.View, &r.e)
	if r.starter != nil {
		requester = r.starter.Person()
	}

	able := ableApprovers(r.View, approvers, requester, r.in.Stamp)
	if len(able) < approvers.Required && !r.MayLogInAs(approvers) {
		return fleet.Errorf(fleet.Invalid, "%s besides %s, who cannot approve their own request",
			tooFewApprovers(approvers, len(able)), cmp.Or(requester, "the requester"))
	}
	return nil
}

func tooFewApprovers(approvers *fleet.Approvers, able int) string {
	return fmt.Sprintf("too few approvers: %d required from %s, %d available", approvers.Required, fleet.FewOf(approvers.From), able)
}

// ableApprovers returns the operators who can answer a request. Its requester cannot.
func ableApprovers(v state.View, approvers *fleet.Approvers, requester fleet.OperatorName, stamp int64) []*fleet.Operator {
	return slices.DeleteFunc(v.Operators(), func(o *fleet.Operator) bool {
		return o.Name == requester || o.Service() || o.Over(stamp) || !policy.IsApprover(approvers, o)
	})
}

// signer returns the principal that signed a stored signal, as of the signal's time.
func (r *run) signer(signal *state.Request) (*fleet.Operator, error) {
	p, err := identity.ParseProof(signal.Proof)
	if err != nil {
		return nil, err
	}
	return r.PrincipalAt(p.Operator, p.Key, signal.Stamp)
}

// isResumeAuthorized reports whether the signer of a stored resume signal controls the run. The check is
// repeated here because snapshot verification cannot establish who owned the run.
func (r *runbookRun) isResumeAuthorized(signal *state.Request) bool {
	by, err := r.signer(signal)
	return err == nil && raftfsm.Controls(r.View, by, &r.e)
}

// Reasons why an approval does not count.
const (
	lapsedApprover = "they are no longer an approver"
	lapsedSubject  = "what would run has changed since"
)

// A signedAnswer is an approval or denial, with the request that carried it.
type signedAnswer struct {
	fleet.AnswerView
	signal        *state.Request
	subjectDigest string // identifies the subject that its author saw
}

// signedAnswers returns the stored approvals and denials of a step, whether or not they count.
func (r *run) signedAnswers(step int) (all []signedAnswer) {
	for _, action := range []string{fleet.SignalApprove, fleet.SignalDeny} {
		for _, signal := range r.RequestsBelow(entry.KindSignal, raftfsm.AnswerPrefix(r.e.ID, action, step)) {
			req, _ := entry.ParseSignal(signal.Request) // cannot fail: Apply or Restore has already parsed the request
			view := fleet.AnswerView{
				Person:   r.PersonOf(signal.Proof),
				Approved: action == fleet.SignalApprove,
				Comment:  req.Comment,
				Time:     fleet.InstantOf(signal.Stamp),
			}
			all = append(all, signedAnswer{AnswerView: view, signal: signal, subjectDigest: req.SHA256})
		}
	}
	return all
}

// answersWhileWaiting returns the answers to a waiting step, oldest first. Lapsed is empty in those
// that count. It calls subject only if there is a valid approval to compare the subject with.
func (r *run) answersWhileWaiting(step int, approvers *fleet.Approvers, subject func() *plan) (all []fleet.AnswerView) {
	for _, answer := range r.signedAnswers(step) {
		answer.Lapsed = r.lapsedWhileWaiting(approvers, answer.signal, answer.Approved)
		validApproval := answer.Approved && answer.Lapsed == ""
		if validApproval && answer.subjectDigest != subject().digest {
			answer.Lapsed = lapsedSubject
		}
		all = append(all, answer.AnswerView)
	}
	slices.SortStableFunc(all, compareAnswerTimes)
	return all
}

func compareAnswerTimes(a, b fleet.AnswerView) int { return cmp.Compare(a.Time, b.Time) }

// lapsedWhileWaiting returns lapsedApprover if an answer does not count because of its author, or "".
func (r *run) lapsedWhileWaiting(approvers *fleet.Approvers, signal *state.Request, isApproval bool) string {
	by, err := r.signer(signal)
	if err != nil {
		return lapsedApprover
	}
	if err := raftfsm.MayAnswer(r.View, by, &r.e, approvers, signal.Stamp); err != nil {
		return lapsedApprover
	}

	// A denial that was valid when it was signed still counts after its author loses the role.
	if isApproval && !r.stillApproves(by, approvers, signal.Stamp) {
		return lapsedApprover
	}
	return ""
}

// stillApproves reports whether the person who answered at stamp is still an approver.
func (r *run) stillApproves(by *fleet.Operator, approvers *fleet.Approvers, stamp int64) bool {
	if by.Login != nil { // single sign-on, for which a temporary key (a lease) represents the person
		return r.ApprovalsValid(r.Lease(by.Keys[0].ID()), state.Present)
	}
	person := r.Owner(by.Person(), stamp)
	return person != nil && !person.Over(r.in.Stamp) && policy.IsApprover(approvers, person)
}

// tallyApprovals counts the answers to a step. It returns what was approved, or the denial, or neither if
// more approvals are needed. A subject that cannot be approved, such as one that is too large, also
// results in a denial.
func (r *run) tallyApprovals(step int, approvers *fleet.Approvers, planOf func(step int) *plan) (
	approved *plan, counted []fleet.AnswerView, denial error,
) {
	subject := sync.OnceValue(func() *plan { return planOf(step) })
	answers := r.answersWhileWaiting(step, approvers, subject)
	counted = slices.DeleteFunc(answers, func(a fleet.AnswerView) bool { return a.Lapsed != "" })

	// One denial outweighs any number of approvals.
	for _, answer := range counted {
		if !answer.Approved {
			reason := strings.TrimSuffix("denied by "+string(answer.Person)+": "+answer.Comment, ": ")
			return nil, counted, errFinal{errors.New(reason)}
		}
	}
	if len(counted) == 0 || len(counted) < approvers.Required {
		return nil, counted, nil
	}
	approved = subject()
	return approved, counted, approved.err
}

// approvedWith returns the versions and hosts that an approval pins. A later approval adds to
// them but cannot override an earlier one.
func (r *run) approvedWith(p *plan, index uint64) *fleet.Approved {
	approved := fleet.Approved{Index: index, Uses: p.uses}
	if r.e.Approved != nil {
		approved = *r.e.Approved
	}

	approved.Hosts = slices.Clone(approved.Hosts)
	for _, c := range p.Commands {
		pinned := slices.ContainsFunc(approved.Hosts, func(h fleet.ApprovedHosts) bool { return h.Step == c.Step })
		if c.HostsDigest != "" && !pinned {
			approved.Hosts = append(approved.Hosts, fleet.ApprovedHosts{Step: c.Step, Digest: c.HostsDigest})
		}
	}
	return &approved
}

func approvedBy(counted []fleet.AnswerView) string {
	names := make([]string, len(counted))
	for i, a := range counted {
		names[i] = string(a.Person)
	}
	return "approved by " + strings.Join(names, ", ")
}

// decisionText returns SSM's name for a decision.
func decisionText(approved bool) string {
	if approved {
		return "Approved"
	}
	return "Rejected"
}

// pollApproval ends the approval step at index i once it is approved or denied.
func (r *runbookRun) pollApproval(i int, s *runbook.Step) {
	approved, counted, denial := r.tallyApprovals(i+1, r.e.Steps[i].Approvers, r.runbookPlan)
	if approved == nil && denial == nil {
		return // more approvals are needed
	}

	// The step has outputs even if it was denied.
	decisions := []map[string]string{}
	for _, a := range counted {
		decisions = append(decisions, map[string]string{
			"Approver": string(a.Person),
			"Decision": decisionText(a.Approved),
			"Comment":  a.Comment,
		})
	}
	result := map[string]any{"ApprovalStatus": decisionText(denial == nil), "ApproverDecisions": decisions}
	outputErr := r.keepResults(s, valueOf(result, fleet.FromFleet))
	if err := cmp.Or(denial, outputErr); err != nil {
		r.endStep(i, fleet.ExecutionFailed, err)
		return
	}

	r.e.Approved = r.approvedWith(approved, r.in.Index)
	reason := errors.New(approvedBy(counted)) // endStep takes the reason as an error, even for a success
	r.endStep(i, fleet.ExecutionSuccess, reason)
}

// recordSubjectDigest stores the digest of a waiting step's original subject, so that an approver who
// names no digest can be warned if it has changed. If this update of the execution has an effect,
// such as a label change, that may alter the subject, so the next update stores the digest instead.
func (r *anyRun) recordSubjectDigest() {
	if r.effect != nil {
		return
	}
	step, approvers := raftfsm.Awaited(r.View, &r.e)
	stepWaits := approvers != nil && step != roleStep
	if !stepWaits || r.e.Steps[step-1].Asked != "" {
		return
	}

	// Derive the subject as an approver will: from this record, once it is stored.
	stored := newAnyRun(&run{View: r.View, in: r.in, e: r.e})
	stored.e.Sequence++
	r.e.Steps[step-1].Asked = stored.planOf(step).digest
}

// pollRoleApproval reports whether the approvers of a pending execution's role have agreed. If not,
// the execution has ended or stays pending.
func (r *anyRun) pollRoleApproval() bool {
	approved, _, err := r.tallyApprovals(roleStep, r.ApproversAt(r.e.Role, state.Present), r.plan)
	switch {
	case err != nil:
		r.setFinalStatus(fleet.ExecutionFailed, err.Error())
	case approved != nil:
		r.e.Approved = r.approvedWith(approved, r.in.Index)
		return true
	case r.in.Stamp >= r.e.Due+int64(RequestLife):
		r.setFinalStatus(fleet.ExecutionCutOff, fmt.Sprintf("it was not approved within %.0f hours", RequestLife.Hours()))
	}
	return false
}

// planOf loads the stored execution and returns the result of r.plan for a step.
func (r *anyRun) planOf(step int) *plan {
	if r.e.Sequence == 0 { // requested, but not started yet
		r.broken = r.prepare()
	} else {
		r.load()
	}
	if r.broken != nil {
		return &plan{err: r.broken}
	}
	return r.plan(step)
}

// CheckStart reports why an execution that a principal asks for could not start.
func CheckStart(v state.View, req *entry.SignalV1, by *fleet.Operator, in Input) error {
	r := newAnyRun(&run{View: v, in: in, signal: req, starter: by})
	r.e = fleet.Execution{
		ID:        fleet.DerivedID("sample"),
		Type:      req.Type,
		Name:      cmp.Or(req.Name, string(by.Name)),
		StartedBy: by.Name,
		Due:       in.Stamp,
		Role:      req.Role,
	}

	if err := r.prepare(); err != nil {
		return err
	}
	if req.Role != "" {
		if err := r.checkEnoughApprovers(v.ApproversAt(req.Role, state.Present)); err != nil {
			return err
		}
	}

	// Try the first action of the execution. It changes only r, which is discarded.
	switch {
	case req.Type == fleet.AccessType:
		return r.issueLease(req)
	case req.Type == fleet.RolloutType && r.window.Schedule != "":
		return fleet.Errorf(fleet.Invalid, "a rollout starts at once and cannot have a Schedule")
	case req.Type == fleet.RolloutType:
		return r.check()
	case req.Role != "" && r.book.Steps[0].SendsCommand(): // do not request approval for a run that cannot start
		_, err := r.targetOf(r.book.Steps[0], r.scope)
		return err
	case r.e.Run.Spreads: // the run only starts a child run for each target
		return r.startChildren(&fleet.ExecutionStep{}, r.book.Steps[0])
	}
	return nil
}
