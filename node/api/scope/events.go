package scope

// Events are derived from the lines of the audit trail, which can name any host. For a caller whose
// roles have limits, this file first redacts the parsed record, and then derives the events from
// what is left.
//
// A line outlives the command or execution that it describes. While that object is in the state, it
// determines what the caller may read. Once it is pruned, the record's own details have to do.
// The records of commands and sessions are redacted in commandevents.go.

import (
	"fmt"
	"slices"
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
	"fleet/raftfsm/state"
)

// VisibleEvents returns a function that gives the events of an audit line that a principal may
// read. It caches permissions on hosts, and is not safe for concurrent use.
func VisibleEvents(store *state.Store, by *fleet.Operator) func(line []byte) ([]events.Event, error) {
	return New(store, by).Events
}

// TriggerEvents is VisibleEvents without the reasons why associations failed, and without HideOutput. An
// event can set a runbook's parameters, so all voters must derive the same one, whatever their release.
func TriggerEvents(store *state.Store, by *fleet.Operator) func(line []byte) ([]events.Event, error) {
	s := New(store, by)
	return func(line []byte) ([]events.Event, error) {
		l, err := events.Parse(s.Store.View, line)
		if err != nil {
			return nil, err
		}
		l.OmitCauses = true
		return s.eventsOf(l), nil
	}
}

// Events returns the events of an audit line that the caller may read.
func (s *Scope) Events(line []byte) ([]events.Event, error) {
	l, err := events.Parse(s.Store.View, line)
	if err != nil {
		return nil, err
	}

	s.HideOutput(l.Record)
	l.ReadsRuns = func(association string, version uint32, host fleet.NodeID) bool {
		return s.Sees(host) && s.ReadsRunOutput(association, version, host)
	}
	all := s.eventsOf(l)

	// The event for the end of a command takes its parameters from the state, not from the record.
	for i := range all {
		if parameters, has := all[i].Detail["parameters"].(map[string][]string); has && s.hidesRecordParameters(l.Record) {
			all[i].Detail["parameters"] = hiddenValues(parameters)
		}
	}
	return all, nil
}

// eventsOf returns the events of a parsed line that the caller may read. It can modify l.Record.
func (s *Scope) eventsOf(l events.Line) []events.Event {
	if s.All {
		return l.All()
	}
	if visible := s.redact(l.Subject(), l.Record); !visible {
		return nil
	}

	// Events add details such as labels, which need checks of their own. A record can still name a
	// hidden host at this point, because the sender of a command sees all of its results.
	l.Sees = s.Sees

	all := l.Changes() // unlike l.All, this leaves out the event with the audit record itself
	if l.Subject() == events.AboutHost || l.Subject() == events.AboutCompliance {
		return slices.DeleteFunc(all, func(e events.Event) bool { return !s.Sees(e.Host) })
	}
	return all
}

// redact reports whether the caller may read a record's events, and redacts the parts that
// they may not read, in place. Each of the other redact methods does both for one subject.
func (s *Scope) redact(subject events.Subject, r *fleet.AuditRecord) (visible bool) {
	switch subject {
	case events.AboutHost:
		return true // each event is checked by its host
	case events.AboutCompliance:
		return r.Action != fleet.ActionAssociation || s.SeesDefinition(fleet.AssociationType, r.Target)
	case events.AboutParameter:
		return s.SeesDefinition(definition.Parameter, r.Target)
	case events.AboutWarning:
		return s.redactWarning(r)
	case events.AboutPatchRun:
		return s.redactPatchRun(r)
	case events.AboutWindow, events.AboutUpcoming:
		return s.SeesDefinition(fleet.WindowType, r.Target)
	case events.AboutExecution:
		return s.redactExecution(r)
	case events.AboutCommand, events.AboutSession:
		return s.redactCommand(r, subject)
	}
	return false
}

// redactWarning shows owners the warnings about their own work, without the hosts and causes.
func (s *Scope) redactWarning(r *fleet.AuditRecord) (visible bool) {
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

// redactExecution redacts an execution record. Like DescribeExecutions, it keeps the counts of
// hosts. The record has one list for the failed and the offline hosts, which readers divide by
// those counts. So a hidden host is blanked instead of removed, and the others keep their positions.
func (s *Scope) redactExecution(r *fleet.AuditRecord) (visible bool) {
	e := &fleet.Execution{ID: r.Detail["Execution"], Type: r.Detail["Type"], Name: r.Target, Role: r.Detail["Role"]}
	stored := s.Store.Execution(e.ID)
	if stored != nil { // only the stored execution has the step approvers and the parent run
		e = &stored.Execution
	}
	if e.Type == fleet.AssociationType && !s.SeesDefinition(e.Type, e.Name) { // the event would reveal the association's targets
		return false
	}

	for i, h := range r.Hosts {
		if !s.Sees(h.ID) {
			r.Hosts[i] = fleet.AuditHost{}
		}
	}

	// The record still shows who started an execution that has been pruned.
	if stored == nil && s.IsCaller(fleet.OperatorName(r.Detail["StartedBy"]), r.Time) {
		return true
	}
	return raftfsm.ReadsExecution(s.Store.View, s.By, e)
}

// redactPatchRun restricts a patch report to the caller's scope, like redact. Only readers of
// the execution get its counts.
func (s *Scope) redactPatchRun(r *fleet.AuditRecord) (visible bool) {
	if s.SeesExecution(s.Store.Execution(r.Target)) {
		return true
	}
	clear(r.Detail)

	const anyTime = 0
	return slices.ContainsFunc(patchrun.Since(s.Store.View, anyTime), func(run *patchrun.Run) bool {
		return run.ID == r.Target && s.SeesPatchRun(run)
	})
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

// RequireAudit accepts only a caller who may read everything, because lines name any host,
// command and definition.
func (s *Scope) RequireAudit() error {
	if s.All {
		return nil
	}
	return policy.Denied("operator %q may not read the audit trail: that requires Read without limits", s.By.Name)
}
