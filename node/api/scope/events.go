package scope

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"fleet/node/feature/events"
	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/notification"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/node/spec/warning"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// VisibleEvents returns a function that gives the events of an audit line that a principal may
// read. It caches permissions on hosts, and is not safe for concurrent use.
func VisibleEvents(store *state.Store, by *fleet.Operator) func(line []byte) ([]events.Event, error) {
	return New(store, by).Events
}

// Events returns the events of an audit line that the caller may read.
func (s *Scope) Events(line []byte) ([]events.Event, error) {
	if s.All {
		return events.Of(s.Store.View, line)
	}

	l, err := events.Parse(s.Store.View, line)
	if err != nil {
		return nil, err
	}
	if !s.narrow(l.Subject(), l.Record) {
		return nil, nil
	}

	l.Sees = s.Sees // a sender still sees their command's result on a hidden host
	all := l.Changes()
	if l.Subject() == events.AboutHost || l.Subject() == events.AboutCompliance {
		return slices.DeleteFunc(all, func(e events.Event) bool { return !s.Sees(e.Host) }), nil
	}
	return all, nil
}

// narrow reports whether the caller may read a record's events, and redacts the parts that
// they may not read, in place. Each of the narrow methods below does both for one subject.
func (s *Scope) narrow(subject events.Subject, r *fleet.AuditRecord) bool {
	switch subject {
	case events.AboutHost:
		return true // each event is checked by its host
	case events.AboutCompliance:
		return r.Action != fleet.ActionAssociation || s.SeesDefinition(fleet.AssociationType, r.Target)
	case events.AboutParameter:
		return s.SeesDefinition(definition.Parameter, r.Target)
	case events.AboutWarning:
		return s.narrowWarning(r)
	case events.AboutPatchRun:
		return s.narrowPatchRun(r)
	case events.AboutWindow, events.AboutUpcoming:
		return s.SeesDefinition(fleet.WindowType, r.Target)
	case events.AboutExecution:
		return s.narrowExecution(r)
	case events.AboutCommand, events.AboutSession:
		return s.narrowCommand(r, subject)
	}
	return false
}

// narrowWarning shows owners the warnings about their own work, without the hosts and causes.
func (s *Scope) narrowWarning(r *fleet.AuditRecord) bool {
	if !s.IsCaller(fleet.OperatorName(r.Detail["Owner"]), r.Time) {
		return false
	}
	kind, _ := warning.Of(r.Target)
	r.Detail["Message"] = r.Detail["Subject"] + ": " + kind.Title
	return true
}

// IsCaller reports whether name referred to the caller at the given time, rather than to an
// earlier operator with the same name.
func (s *Scope) IsCaller(name fleet.OperatorName, at string) bool {
	t, err := time.Parse(fleet.AuditTimeLayout, at)
	if err != nil || name != s.By.Name {
		return false
	}
	since := time.Unix(0, s.Store.NamedSince(s.By))
	return t.UnixMilli() >= since.UnixMilli() // the precision of audit lines
}

// narrowExecution redacts an execution record. Like DescribeExecutions, it keeps the counts.
// Those determine which listed hosts failed and which were offline, so a hidden host becomes
// an empty entry.
func (s *Scope) narrowExecution(r *fleet.AuditRecord) bool {
	e := &fleet.Execution{ID: r.Detail["Execution"], Type: r.Detail["Type"], Name: r.Target, Role: r.Detail["Role"]}
	stored := s.Store.Execution(e.ID)
	if stored != nil { // only the stored execution has the step approvers and the parent run
		e = &stored.Execution
	}
	if e.Type == fleet.AssociationType && !s.SeesDefinition(e.Type, e.Name) { // the event would reveal the association's targets
		return false
	}

	// The record still shows who started an execution that has been pruned.
	started := stored == nil && s.IsCaller(fleet.OperatorName(r.Detail["StartedBy"]), r.Time)
	for i, h := range r.Hosts {
		if !s.Sees(h.ID) {
			r.Hosts[i] = fleet.AuditHost{}
		}
	}
	return started || raftfsm.ReadsExecution(s.Store.View, s.By, e)
}

// sentRecorded reports whether the caller sent the command of a record. cmd is nil if it was pruned.
func (s *Scope) sentRecorded(cmd *fleet.Command, r *fleet.AuditRecord) bool {
	if cmd != nil {
		return s.Sent(cmd)
	}
	requested := cmp.Or(r.Detail["Requested"], r.Time)
	return s.IsCaller(r.Operator, requested) || s.IsCaller(r.Parent, requested)
}

// narrowCommand reduces a record to the visible targets. Once the command is pruned, only the
// hosts that the record names are known, and their number is not.
func (s *Scope) narrowCommand(r *fleet.AuditRecord, subject events.Subject) bool {
	cmd := s.Store.Command(fleet.CommandID(r.Target))
	if s.May.Unlimited(policy.ReadCommands) || s.sentRecorded(cmd, r) {
		return true
	}

	session := subject == events.AboutSession
	kind := commandKind{document: r.Detail["Document"], account: policy.Account(r.Detail["RunAs"])}
	if session {
		kind.document = entry.SessionDocument
	}
	covered := s.commandTest(kind)
	namedHosts := len(r.Hosts)
	r.Hosts = slices.DeleteFunc(r.Hosts, func(h fleet.AuditHost) bool { return !covered(h.ID) })
	if session || r.Action == fleet.ActionHostResult {
		return len(r.Hosts) > 0
	}

	p := s.PortionOf(cmd)
	if p == nil && len(r.Hosts) == 0 {
		return false
	}
	delete(r.Detail, "Selectors") // they can reveal hidden hosts and their labels
	if p != nil && !p.HidesTargets() {
		return true
	}
	return s.narrowCounts(r, p, namedHosts)
}

// narrowCounts replaces or removes the counts of a command's record, which may include hidden
// targets. p is nil if the visible targets are unknown. namedHosts is the number of hosts that the
// record named before the hidden ones were removed.
func (s *Scope) narrowCounts(r *fleet.AuditRecord, p *Portion, namedHosts int) bool {
	total, _ := strconv.Atoi(r.Detail["HostCount"])
	succeeded, _ := strconv.Atoi(r.Detail["Succeeded"])
	delete(r.Detail, "HostCount")
	delete(r.Detail, "Succeeded")

	if r.Action != fleet.ActionEndCommand {
		if p != nil {
			r.Detail["HostCount"] = fmt.Sprint(len(p.Targets))
		}
		return true
	}

	namesAllFailures := namedHosts == total-succeeded
	return s.narrowEnd(r, p, namesAllFailures)
}

// narrowEnd recomputes a command's final status from the visible targets. The record lists
// visible hosts that did not succeed; complete means that it lists all of them.
func (s *Scope) narrowEnd(r *fleet.AuditRecord, p *Portion, complete bool) bool {
	count := func(succeeded int) {
		r.Detail["HostCount"] = fmt.Sprint(len(p.Targets))
		r.Detail["Succeeded"] = fmt.Sprint(succeeded)
	}

	if p != nil && p.Command.History == nil {
		rows := p.VisibleRows(s.Store.Invocations(p.Command.ID))
		shown := p.Counted(rows)
		r.Outcome, r.Detail["StatusDetails"] = shown.Status()
		count(shown.Count(fleet.Success))
		return true
	}

	// The invocations are archived or pruned, so infer the result from the record.
	if p != nil && complete {
		count(len(p.Targets) - len(r.Hosts))
	}
	switch {
	case len(r.Hosts) == 0 && !complete:
		return false // the result on the visible targets is unknown
	case len(r.Hosts) == 0:
		r.Outcome = "Success"
	case r.Outcome != "Success" && r.Outcome != "Cancelled": // hidden hosts may have determined which failure status it got
		r.Outcome = "Failed"
	}
	r.Detail["StatusDetails"] = r.Outcome
	return true
}

// UnreadablePresets returns a note for each preset whose events are all hidden from the caller.
func (s *Scope) UnreadablePresets(presets []string) (notes []string) {
	for _, preset := range presets {
		needs := notification.MissingForPreset(s.May, preset)
		if needs == "" {
			continue
		}
		if preset == "warning" {
			const note = "the preset warning sends only outages and the warnings about the owner's work: for all, %s needs %s"
			notes = append(notes, fmt.Sprintf(note, s.By.Name, needs))
		} else {
			notes = append(notes, fmt.Sprintf("the preset %s sends nothing: the owner %s needs %s", preset, s.By.Name, needs))
		}
	}
	return notes
}

// UnreadableTriggers returns a note for each trigger whose events are all hidden from the caller.
func (s *Scope) UnreadableTriggers(triggers []runbook.Trigger) (notes []string) {
	for i, trigger := range triggers {
		if needs := notification.MissingForPattern(s.May, trigger.Pattern); needs != "" {
			notes = append(notes, fmt.Sprintf("trigger %d starts nothing: the owner %s needs %s", i+1, s.By.Name, needs))
		}
	}
	return notes
}

// narrowPatchRun restricts a patch report to the caller's scope, like narrow. Only readers of
// the execution get its counts.
func (s *Scope) narrowPatchRun(r *fleet.AuditRecord) bool {
	if s.SeesExecution(s.Store.Execution(r.Target)) {
		return true
	}
	clear(r.Detail)
	return slices.ContainsFunc(patchrun.Since(s.Store.View, 0), func(run *patchrun.Run) bool {
		return run.ID == r.Target && s.SeesPatchRun(run)
	})
}

// RequireAudit accepts only a caller who may read everything, because lines name any host,
// command and definition.
func (s *Scope) RequireAudit() error {
	if s.All {
		return nil
	}
	return policy.Denied("operator %q may not read the audit trail: that requires Read without limits", s.By.Name)
}
