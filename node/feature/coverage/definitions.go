package coverage

// Standing work is whatever keeps acting without an operator's request, such as a maintenance window
// or a notification. This file turns each such definition into a Work, which records:
//
//   - Stopped: why it does nothing. Work.markStopped keeps the first reason, and ignores a nil error.
//   - Parts: the hosts that it covers.
//   - elements: phrases for its pieces, such as "task restart". The preview of an edit compares
//     these lists, and names the pieces that disappear.
//
// A broken definition is a finding, not a failure, so the functions here record errors and continue.
// engine.Outlook predicts the hosts that a definition would cover, the runbooks that it would start,
// and why it would fail. That includes parse errors, so they are not recorded a second time.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/cluster/statewriter"
	"fleet/node/command/engine"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/spec/notification"
	"fleet/node/spec/policy"
	"fleet/node/spec/recording"
	"fleet/node/spec/runbook"
	"fleet/node/spec/snapshot"
	"fleet/node/spec/warning"
	"fleet/node/spec/window"
	"fleet/node/trust/ops"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// describers add a definition to a survey, if it is standing work.
var describers = map[string]func(*Survey, *fleet.Definition){
	fleet.WindowType:          (*Survey).addWindow,
	fleet.AssociationType:     (*Survey).addAssociation,
	fleet.RunbookType:         (*Survey).addRunbook,
	fleet.GrantType:           (*Survey).addGrant,
	fleet.NotificationType:    (*Survey).addNotification,
	fleet.RecordingPolicyType: (*Survey).addRecording,
	fleet.FreezeType:          (*Survey).addFreeze,
	fleet.ProviderType:        (*Survey).addProvider,
	fleet.RoleType:            (*Survey).addRole,
	fleet.SnapshotType:        (*Survey).addSnapshot,
}

const (
	paused    = "it is paused"
	longPause = 7 * 24 * time.Hour
)

// addOwned adds a definition that works with the permissions of a version's owner. The owner is
// nil if they are gone.
func (s *Survey) addOwned(d *fleet.Definition, version *fleet.DefinitionVersion) (*Work, *fleet.Operator) {
	w := s.add(d.Type, d.Name)
	w.setOwner(state.OwnerName(version))
	s.notePause(w, d)

	owner, err := s.store.ActiveOwner(version, s.in.Stamp)
	w.markStopped(err)
	if err == nil {
		w.Until = owner.Until
	}
	return w, owner
}

// notePause stops work whose definition has the paused label, and warns if that was set long ago.
func (s *Survey) notePause(w *Work, d *fleet.Definition) {
	for _, label := range d.Labels {
		if label.Label != fleet.PausedLabel || !w.Owned {
			continue
		}
		request := s.store.DefineRequest(label.Index) // the request that set the label
		if request == nil {
			continue
		}

		w.Stopped = paused
		if s.in.Stamp-request.Stamp > int64(longPause) {
			w.warn(warning.PausedLong.With(w.Noun, w.Name, timeText(request.Stamp), w.Command))
		}
	}
}

func (w *Work) setOwner(name fleet.OperatorName) {
	w.Owner = name
	w.remedy = fmt.Sprintf("change its owner with: fleet %s put %s --owner NAME", w.Command, w.Name)
}

func (s *Survey) addWindow(d *fleet.Definition) {
	w, _ := s.addOwned(d, d.Newest())
	parts, called, problem := engine.Outlook(s.store.View, d, d.Newest(), s.in)
	w.markStopped(problem)

	if content, calendar, err := engine.Calendar(s.store.View, d.Newest()); err == nil {
		s.addWindowSchedule(w, content, calendar)

		pins := runbook.Pins{}
		for _, task := range content.Tasks {
			w.elements = append(w.elements, "task "+task.Name)
			if task.Runbook != "" {
				addPins(pins, fleet.RunbookType, task.Pinned)
			} else {
				addPins(pins, entry.DocumentType, task.Pinned)
			}
		}
		s.addCalledSteps(w, called)
		s.checkPins(w, pins, called...)
	}
	s.setParts(w, parts...)
}

// addWindowSchedule records when a window runs, and warns about what will end or skip its runs.
func (s *Survey) addWindowSchedule(w *Work, content *fleet.Window, calendar *window.Calendar) {
	s.checkSchedule(w, content.Schedule, calendar) // sets w.next
	s.checkOwner(w, w.next)
	s.findFreezes(w, calendar)
	if content.Schedule != "" {
		w.elements = []string{"the schedule"}
		w.recurs = !isOneTime(content.Schedule)
	}

	// Dates in the form 2026-01-31 can be compared as text.
	startDay, _, _ := strings.Cut(content.StartDate, "T")
	today := s.now().UTC().Format(time.DateOnly)
	if startDay > today {
		w.start = startDay
	}
	w.end = content.EndDate
}

// addCalledSteps adds the steps of the runbooks that work starts to its elements. The preview of an
// edit to such a runbook can then name the steps that this work loses.
func (s *Survey) addCalledSteps(w *Work, called []engine.Called) {
	for _, c := range called {
		book, err := engine.Runbook(s.store.View, c.Version)
		if err != nil {
			continue
		}
		for i := range book.Steps {
			step := "step " + book.Steps[i].Name + " of runbook " + c.Name
			if !book.Steps[i].Unreachable && !slices.Contains(w.elements, step) {
				w.elements = append(w.elements, step)
			}
		}
	}
}

// findFreezes lists the periods in which a window will skip runs.
func (s *Survey) findFreezes(w *Work, calendar *window.Calendar) {
	for _, f := range s.freezes() {
		for _, p := range f.Periods {
			if !p.Until.After(s.now()) || !window.Covers(f.Windows, w.Name) {
				continue
			}

			// Search from just before the period, so that a run at its very start counts.
			after := time.Unix(0, max(s.in.Time, p.From.UnixNano()-1))
			first := calendar.Next(after)
			if !first.IsZero() && first.Before(p.Until) {
				w.Frozen = append(w.Frozen, fmt.Sprintf("from %s until %s (freeze %s)", timeText(first.UnixNano()), timeText(p.Until.UnixNano()), f.name))
			}
		}
	}
	slices.Sort(w.Frozen)
}

type freeze struct {
	name string
	*fleet.Freeze
}

func (s *Survey) readFreezes() (all []freeze) {
	for _, d := range s.store.DefinitionsOfType(fleet.FreezeType) {
		if f, err := window.ParseFreeze(s.store.DefinedContent(d.Newest().Content)); err == nil { // a removal has no content
			all = append(all, freeze{d.Name, f})
		}
	}
	return all
}

func (s *Survey) addAssociation(d *fleet.Definition) {
	version := d.Newest()
	w, _ := s.addOwned(d, version)
	parts, _, problem := engine.Outlook(s.store.View, d, version, s.in)
	w.markStopped(problem)

	// After a failed rollout, hosts keep an earlier version, which has its own owner.
	rollouts := s.store.Rollouts(d.Name)
	keepsEarlier := rollouts.Active != nil && rollouts.Active.Source != version.Index && rollouts.Open == nil
	if keepsEarlier && !engine.NeedsRollout(s.store.View, d.Name) {
		earlier := s.store.SourceOf(&rollouts.Active.Execution)
		parts, _, problem = engine.Outlook(s.store.View, d, earlier, s.in)
		if fleet.KindOf(problem) == fleet.Denied {
			w.markStopped(problem)
		}
	}

	if a, err := association.Parse(s.store.DefinedContent(version.Content)); err == nil {
		if strings.Contains(a.Schedule, "(") { // an expression such as rate(...), unlike "boot" and "once"
			w.elements = []string{"the recurring schedule"}
		}
		if !document.AsksForCheck(a.Parameters) {
			w.elements = append(w.elements, "the correction of drift")
		}
		for _, hook := range association.HooksOf(a).Names() {
			w.elements = append(w.elements, "the script "+hook)
		}
		s.checkCron(w, a.Schedule, a.ScheduleTimezone, version.Stamp)
		s.recordPatchInstalls(w, a, version)

		pinnedType := entry.DocumentType
		if a.Runbook != "" {
			pinnedType = fleet.RunbookType
		}
		s.checkPins(w, addPins(runbook.Pins{}, pinnedType, a.Pinned))
	}

	s.checkOwner(w, time.Time{})
	s.setParts(w, parts...)
}

// recordPatchInstalls records, for an association that installs patches, whether it is doing so now, and
// which of its runs a freeze will skip.
func (s *Survey) recordPatchInstalls(w *Work, a *fleet.Association, version *fleet.DefinitionVersion) {
	rollouts := s.store.Rollouts(w.Name)
	if rollouts.Open != nil && association.Installs(a) {
		w.patching = version.N
	}

	// The schedule counts from the latest rollout of this version, or else from when it was stored.
	since := version.Stamp
	if last := cmp.Or(rollouts.Open, rollouts.Last); last != nil && last.Source == version.Index {
		since = last.Due
	}
	if calendar := association.InstallCalendar(a, time.Unix(0, since)); calendar != nil {
		s.findFreezes(w, calendar)
	}
}

func (s *Survey) addRunbook(d *fleet.Definition) {
	version := d.Select("") // the default version
	book, err := engine.Runbook(s.store.View, version)
	readable := err == nil
	triggered := readable && len(book.Triggers) > 0
	if !triggered && !raftfsm.Delegates(s.store.View, d.Name, version.N) {
		return // it runs only with the permissions of whoever starts it
	}

	w, owner := s.addOwned(d, version)
	parts, called, problem := engine.Outlook(s.store.View, d, version, s.in)
	w.markStopped(problem)

	if triggered {
		s.addTriggers(w, owner, version, book.Triggers)
	}
	if readable {
		for i := range book.Steps {
			if !book.Steps[i].Unreachable {
				w.elements = append(w.elements, "step "+book.Steps[i].Name)
			}
		}
	}

	s.addCalledSteps(w, called)
	s.checkPins(w, pinsOf(version), called...)
	s.checkOwner(w, time.Time{})
	s.setParts(w, parts...)
}

// addTriggers records a runbook's triggers in w, and checks that its owner can read their events.
func (s *Survey) addTriggers(w *Work, owner *fleet.Operator, version *fleet.DefinitionVersion, triggers []runbook.Trigger) {
	w.named = true
	sources := make([]eventSource, len(triggers))
	for i, t := range triggers {
		w.elements = append(w.elements, "the trigger "+t.Pattern)
		w.reads = append(w.reads, notification.Reads(&fleet.Notification{Pattern: t.Pattern})...)
		w.named = w.named && notification.NamedParameters(t.Pattern) != nil
		sources[i] = eventSource{name: fmt.Sprint("trigger ", i+1), text: t.Pattern, missing: notification.MissingForPattern}
	}
	s.checkEvents(w, owner, version, sources)
}

// eventSource selects the events that work reacts to. It is a named preset or an event pattern.
type eventSource struct {
	name string // for messages, such as "trigger 1"
	text string // the preset's name, or the pattern

	// missing returns which permission is lacking to read these events, or "".
	missing func(may *policy.Permissions, text string) string
}

// checkEvents warns if the owner has lost a permission to read events since the version was stored,
// or cannot read the events of one of the sources.
func (s *Survey) checkEvents(w *Work, owner *fleet.Operator, version *fleet.DefinitionVersion, sources []eventSource) {
	if w.Stopped != "" {
		return
	}
	w.may = policy.Of(owner)
	if what, lacks := w.may.LacksRead(policy.Of(s.store.OriginalOwner(version)), w.reads); lacks {
		w.warn(warning.EventsHidden.With(w.Noun, w.Name, w.Owner, what))
		return
	}
	for _, source := range sources {
		if what := source.missing(w.may, source.text); what != "" {
			w.warn(warning.EventsUnreadable.With(w.Noun, w.Name, source.name, w.Owner, what))
			return
		}
	}
}

func (s *Survey) addNotification(d *fleet.Definition) {
	w, owner := s.addOwned(d, d.Newest())
	n, err := statewriter.PermitNotification(s.store.View, d.Newest(), s.in.Stamp)
	if err != nil {
		w.markStopped(err)
		return
	}
	s.checkOwner(w, time.Time{})

	var sources []eventSource
	for _, preset := range n.On {
		w.elements = append(w.elements, "the preset "+preset)
		if preset != "warning" { // any owner gets the warnings about their own work
			sources = append(sources, eventSource{"the preset " + preset, preset, notification.MissingForPreset})
		}
	}
	if n.Pattern != "" {
		sources = append(sources, eventSource{"its pattern", n.Pattern, notification.MissingForPattern})
		w.elements = append(w.elements, "the pattern "+strings.Join(strings.Fields(n.Pattern), " "))
	}

	s.checkClientCert(w, n.ClientCert)
	s.checkCA(w, n.CA)
	if slices.Contains(n.On, notification.Heartbeat) {
		return
	}

	w.reads = notification.Reads(n.Notification)
	s.checkEvents(w, owner, d.Newest(), sources)
	if !slices.Contains(w.reads, policy.ReadHosts) {
		return
	}

	// A notification has no targets. It covers the hosts that its owner may read.
	reach := s.byReadAccess(owner, s.store.OriginalOwner(d.Newest()))
	s.setParts(w, engine.Part{Reach: reach})
}

// byReadAccess is the Reach of work that covers the hosts that owner may read. A host counts as
// dropped if only the owner's original permissions allow that.
func (s *Survey) byReadAccess(owner, original *fleet.Operator) engine.Reach {
	read := policy.Request{Operation: policy.ReadHosts}
	trust := s.store.Trust()
	readsNow := policy.Of(owner).Hosts(read)
	readOriginally := policy.Of(original).Hosts(read)

	return func(n *fleet.Node) engine.Standing {
		host := policy.Host{Labels: n.Labels, Voter: trust.HasVoter(n.ID)}
		switch {
		case readsNow(host):
			return engine.Covered
		case readOriginally(host):
			return engine.Dropped
		}
		return engine.Unmatched
	}
}

// byLabels is the Reach of work that covers every host that it matches.
func byLabels(matches func(labels map[string]string) bool) engine.Reach {
	return func(n *fleet.Node) engine.Standing {
		if matches(n.Labels) {
			return engine.Covered
		}
		return engine.Unmatched
	}
}

func (s *Survey) addGrant(d *fleet.Definition) {
	w, owner := s.addOwned(d, d.Newest())
	if owner != nil && !policy.Of(owner).Allows(policy.Request{Operation: ops.GetSecrets.Name, Name: d.Name}) {
		w.markStopped(fmt.Errorf("its owner %s may not read its secrets", w.Owner))
	}
	s.checkOwner(w, time.Time{})

	g, err := definition.ParseGrant(s.store.DefinedContent(d.Newest().Content))
	if err != nil {
		w.markStopped(err)
		return
	}
	var parts engine.Parts
	for _, r := range g.Readers {
		parts = append(parts, engine.Part{Name: "the entry for " + r.Hosts(), Reach: byLabels(r.Is)})
		for _, user := range r.Users {
			w.elements = append(w.elements, "the account "+user+" on "+r.Hosts())
		}
	}
	s.setParts(w, parts...)
}

func (s *Survey) addRecording(d *fleet.Definition) {
	w := s.add(d.Type, d.Name)
	p, err := recording.Parse(s.store.DefinedContent(d.Newest().Content))
	if err != nil {
		w.markStopped(err)
		return
	}
	s.setParts(w, engine.Part{Reach: byLabels(func(labels map[string]string) bool { return recording.Covers(p, labels) })})
}

// addSnapshot adds a snapshot that is kept on named hosts, because removing them loses its files.
// Any other snapshot is kept on the voters, and a new voter fetches its own copy.
func (s *Survey) addSnapshot(d *fleet.Definition) {
	content, err := snapshot.Parse(s.store.DefinedContent(d.Newest().Content))
	if err != nil || len(content.Stores) == 0 {
		return
	}

	w := s.add(d.Type, d.Name)
	w.remedy = "first move it with: fleet snapshot set " + d.Name + " --store SET"
	if !slices.ContainsFunc(content.Stores, func(id fleet.NodeID) bool { return s.store.Node(id) != nil }) {
		w.markStopped(fleet.Errorf(fleet.Conflict, "none of its store hosts is in the fleet, so its files are lost"))
	}
	w.Parts = engine.Parts{{Reach: func(n *fleet.Node) engine.Standing {
		if slices.Contains(content.Stores, n.ID) {
			return engine.Covered
		}
		return engine.Unmatched
	}}}
}

// addFreeze adds a freeze with several periods, such as a holiday calendar, and warns before they
// run out. A freeze with one period is meant to end, so it is not standing work.
func (s *Survey) addFreeze(d *fleet.Definition) {
	for _, f := range s.freezes() {
		if f.name != d.Name || len(f.Periods) < 2 {
			continue
		}
		w := s.add(d.Type, d.Name)
		for _, p := range f.Periods {
			w.Until = max(w.Until, p.Until.UnixNano())
		}
		if expiresSoon(s.in.Time, d.Newest().Stamp, w.Until) {
			w.warn(warning.CalendarEnding.With(w.Name, timeText(w.Until)))
		}
	}
}

func (s *Survey) addProvider(d *fleet.Definition) {
	w := s.add(d.Type, d.Name)
	w.remedy = "change the provider; then check it with: fleet sso test " + d.Name
	p, _, err := s.store.Provider(d.Name)
	if err != nil {
		w.markStopped(err)
		return
	}
	w.markStopped(statewriter.ProviderProblem(s.store.View, p, s.in.Stamp))
	s.checkCA(w, p.CA)
	if p.LDAP != nil && p.LDAP.ConsoleCA != p.CA {
		s.checkCA(w, p.LDAP.ConsoleCA)
	}
}

// addRole adds a role that depends on its approvers.
func (s *Survey) addRole(d *fleet.Definition) {
	if approvers := s.store.ApproversAt(d.Name, state.Present); approvers != nil {
		w := s.add(d.Type, d.Name)
		w.remedy = fmt.Sprintf("name other approvers: fleet role put %s --from %[1]s --approver NAMES", d.Name)
		w.markStopped(engine.ApproversProblem(s.store.View, approvers, "", s.in.Stamp))
	}
}
