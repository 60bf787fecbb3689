package coverage

// This file adds the definitions that run commands to a survey: maintenance windows, associations
// and runbooks. Each becomes a Work, with the hosts that it covers (its parts), and phrases such as
// "task restart" for the pieces that an edit can remove (its elements). The methods named check...
// add warnings to it.
//
// engine.Outlook predicts the hosts that a definition would cover, the runbooks that it would start,
// and why it would fail. A broken definition is still listed, so Work.markStopped records that
// error, if any, and the function continues. The prediction includes parse errors, so they are not
// recorded a second time.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/command/engine"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/runbook"
	"fleet/node/spec/warning"
	"fleet/node/spec/window"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

func (s *Survey) addWindow(d *fleet.Definition) {
	w, _ := s.addOwned(d, d.Newest())
	parts, called, problem := engine.Outlook(s.store.View, d, d.Newest(), s.in)
	w.markStopped(problem)

	if content, calendar, err := engine.Calendar(s.store.View, d.Newest()); err == nil {
		s.addWindowSchedule(w, content, calendar)
		pins := addWindowTasks(w, content)
		s.addCalledSteps(w, called)
		s.checkPins(w, pins, called...)
	}
	s.setParts(w, parts...)
}

// addWindowTasks adds a window's tasks to its elements, and returns the versions that they pin.
func addWindowTasks(w *Work, content *fleet.Window) runbook.Pins {
	pins := runbook.Pins{}
	for _, task := range content.Tasks {
		w.elements = append(w.elements, "task "+task.Name)
		if task.Runbook != "" {
			addPins(pins, fleet.RunbookType, task.Pinned)
		} else {
			addPins(pins, entry.DocumentType, task.Pinned)
		}
	}
	return pins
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
				from, until := timeText(first.UnixNano()), timeText(p.Until.UnixNano())
				w.Frozen = append(w.Frozen, fmt.Sprintf("from %s until %s (freeze %s)", from, until, f.name))
			}
		}
	}
	slices.Sort(w.Frozen)
}

func (s *Survey) addAssociation(d *fleet.Definition) {
	version := d.Newest()
	w, _ := s.addOwned(d, version)
	parts := s.predictAssociation(w, d)
	if a, err := association.Parse(s.store.DefinedContent(version.Content)); err == nil {
		s.addAssociationContent(w, a, version)
	}
	s.checkOwner(w, noNextRun)
	s.setParts(w, parts...)
	s.checkRelabeled(w)
}

// checkRelabeled warns if hosts keep their earlier labels, and no rollout is about to end that.
func (s *Survey) checkRelabeled(w *Work) {
	rollouts := s.store.Rollouts(w.Name)
	if s.store.Relabeled(w.Name) == nil || rollouts.Active == nil {
		return
	}
	if rollouts.Open == nil && !engine.NeedsRollout(s.store.View, w.Name) {
		w.warn(warning.LabelsKept.With(w.Name))
	}
}

// predictAssociation returns the parts of the version that hosts apply, or are about to. It marks w
// as stopped if the association cannot run.
func (s *Survey) predictAssociation(w *Work, d *fleet.Definition) engine.Parts {
	newest := d.Newest()
	parts, _, problem := engine.Outlook(s.store.View, d, newest, s.in)
	w.markStopped(problem)

	rollouts := s.store.Rollouts(d.Name)
	hostsApplyEarlier := rollouts.Active != nil && rollouts.Active.Source != newest.Index
	if !hostsApplyEarlier {
		return parts
	}
	if rollouts.Open != nil || engine.NeedsRollout(s.store.View, d.Name) {
		return parts // the newest version is being rolled out, or will be
	}

	// After a failed rollout, hosts keep an earlier version, which has its own owner.
	earlier := s.store.SourceOf(&rollouts.Active.Execution)
	earlierParts, _, earlierProblem := engine.Outlook(s.store.View, d, earlier, s.in)
	if fleet.KindOf(earlierProblem) == fleet.Denied {
		w.markStopped(earlierProblem)
	}
	return earlierParts
}

// addAssociationContent records an association's elements, and checks its schedule and pinned versions.
func (s *Survey) addAssociationContent(w *Work, a *fleet.Association, version *fleet.DefinitionVersion) {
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

// addRunbook adds a runbook that runs with its owner's permissions, either because events trigger
// it, or because it delegates those permissions to runs that are started manually.
func (s *Survey) addRunbook(d *fleet.Definition) {
	version := d.Select("") // the default version
	book, err := engine.Runbook(s.store.View, version)
	readable := err == nil
	triggered := readable && len(book.Triggers) > 0
	if !triggered && !raftfsm.Delegates(s.store.View, d.Name, version.N) {
		return // it runs only with the permissions of the operator who starts it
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
	s.checkOwner(w, noNextRun)
	s.setParts(w, parts...)
}
