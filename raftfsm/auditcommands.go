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

// auditChanges records new commands, final results and the progress of executions. It
// compares rows, so it sees them whichever kind of entry changed them. asked identifies the requester.
func (s *step) auditChanges(changes state.Changes, asked fleet.Activity) {
	// The lines nest: an execution starts before its commands, and ends after them.
	for _, c := range changes.Executions {
		if c.After.Open() {
			s.auditExecutionChange(c)
		}
	}
	for _, c := range changes.Commands {
		if c.Before == nil {
			s.auditNewCommand(c.After, asked)
		}
	}

	for _, c := range changes.Shards {
		s.auditResults(c.After)
	}

	for _, c := range changes.Commands {
		wasOpen := c.Before == nil || c.Before.Open()
		if wasOpen && !c.After.Open() {
			s.auditCommandEnd(c.After)
		}
	}
	for _, c := range changes.Executions {
		if !c.After.Open() {
			s.auditExecutionChange(c)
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
	d["Document"] = c.DocumentName
	d["Requested"] = auditTime(c.Created)
	d["Execution"] = c.Execution
	d["RunAs"] = c.RunAs
	if c.Personal != nil {
		d["Account"] = c.Personal.Account.Name
		d["Groups"] = strings.Join(c.Personal.Groups, ",")
	}
	return fleet.Activity{Kind: fleet.AuditEvent, Action: action, Operator: c.Operator, Target: string(c.ID), Detail: d}
}

// auditNewCommand records a new command or session.
func (s *step) auditNewCommand(c *fleet.Command, asked fleet.Activity) {
	a := commandActivity(c, entry.KindSendCommand.Operation())
	a.Kind = fleet.AuditChange
	a.Outcome = fleet.OutcomeSuccess
	a.Parent = asked.Parent
	a.Address = asked.Address
	if s.isSession(c) {
		a.Kind = fleet.AuditSession
		a.Action = fleet.ActionStartSession
	}

	// Selectors that list hosts by ID are left out, because a.Hosts names the hosts.
	var selectors []string
	for _, t := range c.Selectors {
		if t.Key != "InstanceIds" || slices.Contains(t.Values, "*") {
			selectors = append(selectors, t.Key+"="+strings.Join(t.Values, ","))
		}
	}

	delete(a.Detail, "Requested") // it is the time of this line
	a.Detail["Version"] = c.DocumentVersion
	a.Detail["SHA256"] = c.Document.String()
	a.Detail["Comment"] = c.Comment
	a.Detail["Selectors"] = strings.Join(selectors, " ")
	a.Detail["HostCount"] = fmt.Sprint(len(c.Targets))
	a.Detail["Expires"] = auditTime(c.Expires)
	a.Detail["Notify"] = strings.Join(c.Notify, ",")
	a.Hosts = AuditHosts(s.View, c.Targets[:min(len(c.Targets), entry.MaxLineHosts)]...)

	parameters, uses := s.auditedParameters(c)
	a.Parameters = parameters
	a.Detail["Uses"] = strings.Join(uses, ",")
	s.record(a)
}

// auditedParameters returns a command's parameters without literal passwords. For the stored
// definitions that the command carries, it returns only their sorted references.
func (s *step) auditedParameters(c *fleet.Command) (shown map[string]string, uses []string) {
	var parameters map[string][]string
	if err := wire.Unmarshal(c.Parameters, &parameters); err != nil {
		panic(err) // newCommand encoded them
	}

	shown = make(map[string]string, len(parameters))
	for name, values := range parameters {
		carriesBaselines := name == "Baselines" && builtIn(c.DocumentName)
		switch {
		case name == policy.CarriedTypes:
		// Not audited.
		case name == fleet.InputParameter && s.Features() >= auditInputLevel:
			shown[name] = fleet.DescribeInput(values)
		case name == policy.CarriedDocuments, name == policy.CarriedParameters, carriesBaselines:
			for _, carried := range values { // each value is a reference, a newline and the stored content
				if reference, _, found := strings.Cut(carried, "\n"); found {
					uses = append(uses, reference)
				}
			}
		default:
			shown[name] = HidePassword(name, strings.Join(values, "\n"))
		}
	}
	slices.Sort(uses)
	return shown, uses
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

// auditResults records the invocations that this entry finished, grouped by result.
func (s *step) auditResults(shard *state.Shard) {
	type result struct {
		state  fleet.InvocationState
		code   int32
		reason string
	}

	// A row's Decided is the index of the log entry that made it final.
	finishedNow := func(row fleet.Invocation) bool { return row.Decided == s.index }
	if !slices.ContainsFunc(shard.Rows, finishedNow) {
		return
	}
	c := s.Command(shard.Command)
	if s.isSession(c) {
		return // auditCommandEnd records the result of a session
	}

	var order []result // map order would differ between voters
	hosts := map[result][]fleet.NodeID{}
	for i := range shard.Rows {
		row := &shard.Rows[i]
		if row.Decided != s.index {
			continue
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
			a.Outcome = r.state.Status()
			a.Hosts = AuditHosts(s.View, some...)
			a.Detail["StatusDetails"] = r.state.Details()
			a.Detail["ExitCode"] = fmt.Sprint(r.code)
			a.Detail["Reason"] = r.reason
			s.record(a)
		}
	}
}

// auditCommandEnd records that a command finished, listing the hosts on which it did not succeed.
func (s *step) auditCommandEnd(c *fleet.Command) {
	a := commandActivity(c, fleet.ActionEndCommand)
	a.Outcome, a.Detail["StatusDetails"] = c.Status()

	if s.isSession(c) {
		a.Kind = fleet.AuditSession
		a.Action = fleet.ActionEndSession
		a.Hosts = AuditHosts(s.View, c.Targets...)
		if row := s.Invocation(c.ID, 0); row != nil {
			a.Detail["Reason"] = row.Reason
		}
		s.record(a)
		return
	}

	succeeded := c.Count(fleet.Success)
	a.Detail["HostCount"] = fmt.Sprint(len(c.Targets))
	a.Detail["Succeeded"] = fmt.Sprint(succeeded)
	a.Detail["Comment"] = c.Comment
	a.Detail["Expires"] = auditTime(c.Expires)
	a.Detail["Notify"] = strings.Join(c.Notify, ",")
	if succeeded < len(c.Targets) {
		for _, row := range s.Invocations(c.ID) {
			if row.State != fleet.Success && len(a.Hosts) < entry.MaxLineHosts {
				a.Hosts = append(a.Hosts, AuditHosts(s.View, c.Targets[row.Index])...)
			}
		}
	}
	s.record(a)
}

// executionActivity returns the fields common to the audit lines about an execution and its steps.
func (s *step) executionActivity(e *fleet.Execution, action string, status fleet.ExecutionStatus, reason string,
	hosts fleet.HostCounts) fleet.Activity {
	a := fleet.Activity{
		Kind:     fleet.AuditEvent,
		Action:   action,
		Outcome:  string(status),
		Operator: e.Owner,
		Target:   e.Name,
		Detail:   detail{"Type": e.Type, "Execution": e.ID, "StartedBy": string(e.StartedBy), "Reason": reason},
	}
	s.addRunDetails(a.Detail, e, status)

	setNonzero := func(key string, n int) {
		if n != 0 {
			a.Detail[key] = fmt.Sprint(n)
		}
	}
	setNonzero("Version", int(e.Version))
	setNonzero("Succeeded", hosts.Succeeded)
	setNonzero("Failed", hosts.Failed)
	setNonzero("Offline", hosts.Offline)
	setNonzero("NotStarted", hosts.NotStarted)
	setNonzero("Partial", hosts.Partial)
	return a
}

// recordExecution records the current status of an execution.
func (s *step) recordExecution(e *fleet.Execution) {
	status := e.Status
	if status == fleet.ExecutionPending && e.Role != "" { // it cannot start until its role is approved
		status = fleet.ExecutionWaiting
	}

	a := s.executionActivity(e, fleet.ActionExecution, status, e.Reason, e.Hosts.Counts)
	a.Detail["Due"] = auditTime(e.Due)
	a.Detail["Started"] = auditTime(e.Started)
	if e.LeftOut != nil && e.LeftOut.Dropped {
		a.Detail["HostsDropped"] = "true"
	}

	unsuccessful := slices.Concat(e.Hosts.Failed, e.Hosts.Offline) // readers can split the two lists by their counts
	a.Hosts = AuditHosts(s.View, unsuccessful[:min(len(unsuccessful), entry.MaxLineHosts)]...)
	s.record(a)
}

// auditExecutionChange records each change of status of an execution and of its steps.
func (s *step) auditExecutionChange(change state.Change[state.Execution]) {
	e := &change.After.Execution
	before := &fleet.Execution{}
	if change.Before != nil {
		before = &change.Before.Execution
	}

	// An execution can go from one approval step straight to another, and stay Waiting throughout. So
	// a new wait is recognized by its new step, not by a change of status.
	startsWaiting := e.Status == fleet.ExecutionWaiting && len(e.Steps) > len(before.Steps)
	statusChanged := e.Status != before.Status
	if statusChanged && e.Open() && !startsWaiting {
		s.recordExecution(e)
	}

	for i, step := range e.Steps {
		if i < len(before.Steps) && before.Steps[i].Status == step.Status {
			continue
		}
		a := s.executionActivity(e, fleet.ActionStep, step.Status, step.Reason, step.Counts)
		a.Detail["Step"] = fmt.Sprint(i + 1)
		a.Detail["Task"] = step.Task
		a.Detail["Command"] = string(step.Command)
		a.Detail["Started"] = auditTime(step.Started)
		if step.Action != "" {
			a.Detail["Action"] = step.FullAction()
		}
		if step.Canaries {
			a.Detail["Canaries"] = "true"
		}
		s.record(a)
	}

	// An end or a wait is recorded after the steps that led to it.
	ended := statusChanged && !e.Open()
	if ended || startsWaiting {
		s.recordExecution(e)
	}
}

// addRunDetails adds the details of runbooks and approvals.
func (s *step) addRunDetails(d detail, e *fleet.Execution, status fleet.ExecutionStatus) {
	if e.Run == nil && e.Role == "" {
		return
	}

	d["Role"] = e.Role
	d["Requester"] = string(Requester(s.View, e))
	if e.Run != nil {
		d["Parent"] = e.Run.Parent
		d["Event"] = e.Run.Event
	}

	if _, approvers := Awaited(s.View, e); approvers != nil && status == fleet.ExecutionWaiting {
		d["Approvers"] = strings.Join(approvers.From, ",")
		d["Required"] = fmt.Sprint(approvers.Required)
		d["Message"] = ApprovalMessage(s.View, e, len(e.Steps))
	}
}
