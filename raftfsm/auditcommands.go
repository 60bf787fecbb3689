package raftfsm

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/wire"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// describeChanges records new commands, final results and the progress of executions. It
// compares rows, so it sees them whichever kind of entry changed them.
func (s *step) describeChanges(changes state.Changes, asked fleet.Activity) {
	for _, c := range changes.Executions {
		if c.After.Open() {
			s.describeExecution(c)
		}
	}
	for _, c := range changes.Commands {
		if c.Before == nil {
			s.describeCommand(c.After, asked)
		}
	}
	for _, c := range changes.Shards {
		s.describeResults(c.After)
	}
	for _, c := range changes.Commands {
		if !c.After.Open() && (c.Before == nil || c.Before.Open()) {
			s.describeEnd(c.After)
		}
	}
	for _, c := range changes.Executions {
		if !c.After.Open() {
			s.describeExecution(c)
		}
	}
}

// isSession reports whether a command opens a session. It checks the document's content as
// well as its name, because any content can be sent under a built-in name.
func (s *step) isSession(c *fleet.Command) bool {
	if c.DocumentName != entry.SessionDocument {
		return false
	}
	signed := s.Request(entry.KindSendCommand, string(c.ID))
	if signed == nil {
		return false
	}
	req, err := entry.ParseSendCommand(signed.Request)
	return err == nil && req.Permission().Operation == entry.StartSession
}

// commandActivity returns the fields common to all audit lines about a command, so that each
// line is self-contained.
func commandActivity(c *fleet.Command, action string) fleet.Activity {
	d := make(detail, 14) // callers add more
	d["Document"], d["Requested"], d["Execution"], d["RunAs"] = c.DocumentName, auditTime(c.Created), c.Execution, c.RunAs
	return fleet.Activity{Kind: fleet.AuditEvent, Action: action, Operator: c.Operator, Target: string(c.ID), Detail: d}
}

func (s *step) describeCommand(c *fleet.Command, asked fleet.Activity) {
	a := commandActivity(c, entry.KindSendCommand.Operation())
	a.Kind, a.Outcome, a.Parent, a.Address = fleet.AuditChange, fleet.OutcomeSuccess, asked.Parent, asked.Address
	if s.isSession(c) {
		a.Kind, a.Action = fleet.AuditSession, fleet.ActionStartSession
	}
	var selectors []string
	for _, t := range c.Selectors {
		if t.Key != "InstanceIds" || slices.Contains(t.Values, "*") {
			selectors = append(selectors, t.Key+"="+strings.Join(t.Values, ","))
		}
	}
	delete(a.Detail, "Requested")
	a.Detail["Version"], a.Detail["SHA256"], a.Detail["Comment"] = c.DocumentVersion, c.Document.String(), c.Comment
	a.Detail["Selectors"], a.Detail["HostCount"], a.Detail["Expires"] = strings.Join(selectors, " "), fmt.Sprint(len(c.Targets)), auditTime(c.Expires)
	a.Detail["Notify"] = strings.Join(c.Notify, ",")
	a.Hosts = AuditHosts(s.View, c.Targets[:min(len(c.Targets), entry.MaxLineHosts)]...)

	var parameters map[string][]string
	if err := wire.Unmarshal(c.Parameters, &parameters); err != nil {
		panic(err) // newCommand encoded them
	}
	a.Parameters = make(map[string]string, len(parameters))
	var uses []string
	for name, values := range parameters {
		switch text := strings.Join(values, "\n"); {
		case name == policy.CarriedTypes:
		case name == policy.CarriedDocuments, name == policy.CarriedParameters, name == "Baselines" && builtIn(c.DocumentName):
			for _, carried := range values { // each value is a reference, a newline and the stored content
				if reference, _, found := strings.Cut(carried, "\n"); found {
					uses = append(uses, reference)
				}
			}
		default:
			a.Parameters[name] = HidePassword(name, text)
		}
	}
	slices.Sort(uses)
	a.Detail["Uses"] = strings.Join(uses, ",")
	s.record(a)
}

// HidePassword returns the value of a command's parameter, unless it is a literal password.
func HidePassword(name, value string) string {
	if strings.Contains(strings.ToLower(name), "password") && value != "" && !referencePattern.MatchString(value) {
		return "(hidden)"
	}
	return value
}

// referencePattern matches a value that only names a stored parameter.
var referencePattern = lazyregexp.New(`^\s*\{\{\s*ssm(-secure)?:[^{}]*\}\}\s*$`)

// describeResults records the invocations that this entry finished, grouped by result.
func (s *step) describeResults(shard *state.Shard) {
	type result struct {
		state  fleet.InvocationState
		code   int32
		reason string
	}
	var order []result
	var c *fleet.Command
	hosts := map[result][]fleet.NodeID{}
	for i := range shard.Rows {
		row := &shard.Rows[i]
		if row.Decided != s.index {
			continue
		}
		if c == nil {
			if c = s.Command(shard.Command); s.isSession(c) {
				return // describeEnd records the result of a session
			}
		}
		r := result{row.State, row.Code, row.Reason}
		if hosts[r] == nil {
			order = append(order, r)
		}
		hosts[r] = append(hosts[r], c.Targets[row.Index])
	}
	for _, r := range order {
		for some := range slices.Chunk(hosts[r], entry.MaxLineHosts) {
			a := commandActivity(c, fleet.ActionHostResult)
			a.Outcome, a.Hosts = r.state.Status(), AuditHosts(s.View, some...)
			a.Detail["StatusDetails"], a.Detail["ExitCode"], a.Detail["Reason"] = r.state.Details(), fmt.Sprint(r.code), r.reason
			s.record(a)
		}
	}
}

// describeEnd records that a command finished, listing the hosts on which it did not succeed.
func (s *step) describeEnd(c *fleet.Command) {
	a := commandActivity(c, fleet.ActionEndCommand)
	a.Outcome, a.Detail["StatusDetails"] = c.Status()
	if s.isSession(c) {
		a.Kind, a.Action, a.Hosts = fleet.AuditSession, fleet.ActionEndSession, AuditHosts(s.View, c.Targets...)
		if row := s.Invocation(c.ID, 0); row != nil {
			a.Detail["Reason"] = row.Reason
		}
		s.record(a)
		return
	}
	succeeded := c.Count(fleet.Success)
	a.Detail["HostCount"], a.Detail["Succeeded"], a.Detail["Comment"] = fmt.Sprint(len(c.Targets)), fmt.Sprint(succeeded), c.Comment
	a.Detail["Expires"], a.Detail["Notify"] = auditTime(c.Expires), strings.Join(c.Notify, ",")
	if succeeded < len(c.Targets) {
		for _, row := range s.Invocations(c.ID) {
			if row.State != fleet.Success && len(a.Hosts) < entry.MaxLineHosts {
				a.Hosts = append(a.Hosts, AuditHosts(s.View, c.Targets[row.Index])...)
			}
		}
	}
	s.record(a)
}

func (s *step) describeExecution(change state.Change[state.Execution]) {
	e, before := &change.After.Execution, &fleet.Execution{}
	if change.Before != nil {
		before = &change.Before.Execution
	}
	about := func(action string, status fleet.ExecutionStatus, reason string, n fleet.HostCounts) fleet.Activity {
		a := fleet.Activity{
			Kind: fleet.AuditEvent, Action: action, Outcome: string(status), Operator: e.Owner, Target: e.Name,
			Detail: detail{"Type": e.Type, "Execution": e.ID, "StartedBy": string(e.StartedBy), "Reason": reason},
		}
		s.describeRun(a.Detail, e, status)
		for key, count := range map[string]int{
			"Version": int(e.Version), "Succeeded": n.Succeeded, "Failed": n.Failed, "Offline": n.Offline, "NotStarted": n.NotStarted, "Partial": n.Partial,
		} {
			if count != 0 {
				a.Detail[key] = fmt.Sprint(count)
			}
		}
		return a
	}
	recordExecution := func() {
		status := e.Status
		if status == fleet.ExecutionPending && e.Role != "" {
			status = fleet.ExecutionWaiting
		}
		a := about(fleet.ActionExecution, status, e.Reason, e.Hosts.Counts)
		a.Detail["Due"], a.Detail["Started"] = auditTime(e.Due), auditTime(e.Started)
		if e.LeftOut != nil && e.LeftOut.Dropped {
			a.Detail["HostsDropped"] = "true"
		}
		unsuccessful := slices.Concat(e.Hosts.Failed, e.Hosts.Offline) // readers can split the two lists by their counts
		a.Hosts = AuditHosts(s.View, unsuccessful[:min(len(unsuccessful), entry.MaxLineHosts)]...)
		s.record(a)
	}
	// One record can finish an approval step and start another without changing Status, so check
	// for a new step.
	waits := e.Status == fleet.ExecutionWaiting && len(e.Steps) > len(before.Steps)
	if e.Status != before.Status && e.Open() && !waits {
		recordExecution()
	}
	for i, step := range e.Steps {
		if i < len(before.Steps) && before.Steps[i].Status == step.Status {
			continue
		}
		a := about(fleet.ActionStep, step.Status, step.Reason, step.Counts)
		a.Detail["Step"], a.Detail["Task"], a.Detail["Command"], a.Detail["Started"] = fmt.Sprint(i+1), step.Task, string(step.Command), auditTime(step.Started)
		if step.Action != "" {
			a.Detail["Action"] = step.FullAction()
		}
		if step.Canaries {
			a.Detail["Canaries"] = "true"
		}
		s.record(a)
	}
	if e.Status != before.Status && !e.Open() || waits {
		recordExecution()
	}
}

// describeRun adds the details of runbooks and approvals.
func (s *step) describeRun(d detail, e *fleet.Execution, status fleet.ExecutionStatus) {
	if e.Run == nil && e.Role == "" {
		return
	}
	d["Role"], d["Requester"] = e.Role, string(Requester(s.View, e))
	if e.Run != nil {
		d["Parent"], d["Event"] = e.Run.Parent, e.Run.Event
	}
	if _, approvers := Awaited(s.View, e); approvers != nil && status == fleet.ExecutionWaiting {
		d["Approvers"], d["Required"], d["Message"] = strings.Join(approvers.From, ","), fmt.Sprint(approvers.Required), ApprovalMessage(s.View, e, len(e.Steps))
	}
}
