package events

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/shorten"
)

// Detail types of runbooks and approvals. SSM has only the first two.
const (
	TypeRunbook     = "EC2 Automation Execution Status-change Notification"
	TypeRunbookStep = "EC2 Automation Step Status-change Notification"
	TypeApproval    = "Approval Request"
	TypeAccess      = "Access Request State Change"
)

// automationTime is the layout of times in SSM's Automation events, which are in UTC.
const automationTime = "Jan 2, 2006 3:04:05 PM"

// runbookEvent returns the event of a run, or of one of its steps. Steps and child runs are never
// a failure, because their parent reports it.
func (l Line) runbookEvent(step bool) Event {
	r := l.Record
	id := r.Detail["Execution"]
	d := detail{
		"ExecutionId":       id,
		"Definition":        r.Target,
		"DefinitionVersion": float64(l.number("Version")),
		"Status":            r.Outcome,
	}

	started, err := time.Parse(fleet.AuditTimeLayout, cmp.Or(r.Detail["Started"], r.Time))
	if err == nil && l.status() != fleet.ExecutionPending {
		d["StartTime"] = started.Format(automationTime)
		if ended, err := time.Parse(fleet.AuditTimeLayout, r.Time); err == nil && l.status().Final() {
			d["EndTime"] = ended.Format(automationTime)
			d["Time"] = float64(max(0, ended.Sub(started).Milliseconds()))
		}
	}

	optional := map[string]string{
		"parent-execution-id": r.Detail["Parent"],
		"command-id":          r.Detail["Command"],
		"reason":              r.Detail["Reason"],
	}
	for key, value := range optional {
		if value != "" {
			d[key] = value
		}
	}

	detailType := TypeRunbook
	what := "Runbook " + r.Target
	outcome := l.summarizeOutcomes()
	if step {
		detailType = TypeRunbookStep
		what = fmt.Sprintf("Step %s of runbook %s", r.Detail["Task"], r.Target)
		d["StepName"] = r.Detail["Task"]
		d["Action"] = r.Detail["Action"]
		if r.Detail["Command"] == "" { // a step without a command counts child runs, not hosts
			outcome = r.Detail["Reason"]
		}
	} else {
		d["ExecutedBy"] = "arn:aws:iam::" + account + ":user/" + cmp.Or(r.Detail["StartedBy"], string(r.Operator))
	}

	resources := []string{
		arn("automation-execution/" + id),
		arn(fmt.Sprintf("automation-definition/%s:%d", r.Target, l.number("Version"))),
	}
	summary := formatSummary(what+" "+describeStatus(r.Outcome), outcome, fmt.Sprintf("fleet runbook show %.8s", id))
	failure := !step && r.Detail["Parent"] == "" && l.runFailed()
	return l.event(SourceSSM, detailType, summary, failure, resources, d)
}

// approvalEvents returns the event that notifies approvers, if the line records that an execution is
// now waiting for approval.
func (l Line) approvalEvents() []Event {
	r := l.Record
	if r.Action != fleet.ActionExecution || l.status() != fleet.ExecutionWaiting || r.Detail["Approvers"] == "" {
		return nil
	}

	id := r.Detail["Execution"]
	requester := r.Detail["Requester"]
	message := r.Detail["Message"]
	command := fmt.Sprintf("fleet approve %.8s", id)
	var approvers []any
	for name := range strings.SplitSeq(r.Detail["Approvers"], ",") {
		approvers = append(approvers, name)
	}
	d := detail{
		"execution-id":       id,
		"type":               r.Detail["Type"],
		"name":               r.Target,
		"role":               r.Detail["Role"],
		"requester":          requester,
		"message":            message,
		"approvers":          approvers,
		"required-approvals": float64(l.number("Required")),
		"command":            command,
	}
	terms := l.approvalTerms()
	terms.addTo(d)

	var requested string
	switch r.Detail["Type"] {
	case fleet.AccessType:
		requested = "a lease"
	case fleet.RolloutType:
		requested = "a command"
	default:
		requested = "runbook " + shorten.Text(r.Target, 64)
	}
	what := fmt.Sprintf("Approval needed: %s requests %s%s", requester, requested, prefixed(" with role ", r.Detail["Role"]))
	what += prefixed(", for ", terms.duration) + prefixed(", to use ", cut(terms.access))

	if message != "" { // quote the requester's text, so that it cannot spoof the rest of the summary
		message = shorten.Text(fmt.Sprintf("%q", message), 150)
		message = strings.TrimSuffix(message, `"`) + `"`
	}
	from := shorten.Text(strings.ReplaceAll(r.Detail["Approvers"], ",", ", "), 80)
	summary := formatSummary(what, join("; ", message, fmt.Sprintf("%d of %s must approve", l.number("Required"), from)), command)
	return []Event{l.event(SourceFleet, TypeApproval, summary, false, nil, d)}
}

// accessEvent returns the event for the end of a request for a lease. A denial is not a failure.
func (l Line) accessEvent() Event {
	r := l.Record
	id := r.Detail["Execution"]
	outcome := "was not granted"
	if l.status() == fleet.ExecutionSuccess {
		outcome = "was granted"
	}

	what := fmt.Sprintf("The request of %s for role %s %s", r.Target, r.Detail["Role"], outcome)
	summary := formatSummary(what, cut(r.Detail["Reason"]), fmt.Sprintf("fleet approve %.8s --show", id))
	return l.event(SourceFleet, TypeAccess, summary, false, nil, detail{
		"execution-id": id,
		"requester":    r.Target,
		"role":         r.Detail["Role"],
		"status":       r.Outcome,
		"reason":       r.Detail["Reason"],
	})
}
