package raftfsm

// An execution is one run of a maintenance window, association or runbook. No operator is present
// to sign its commands. Instead, each voter derives the execution's next state from its own copy
// of the fleet's state, and signs that as a "record". A Derive entry carries a record with the
// signatures of at least Trust.K voters. Each record repeats the earlier steps, and may add some.
//
// Apply does not repeat the derivation. It checks the signatures, the order of the steps, that
// what the voters read has not changed since, and the owner's permissions.
//
// A record's Index is the log index of the state that the voters read. An execution's Sequence counts
// its records, and its Source is the log index of the definition's version that it runs.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// applyDerive applies the next record of an execution.
func applyDerive(s *step, e *entry.Derive) (any, error) {
	s.setTime(e.Stamp)
	if err := s.requireWindows(); err != nil {
		return nil, err
	}
	d, err := entry.ParseDerived(e.Record)
	if err != nil {
		return nil, err
	}

	row := &state.Execution{
		Execution:  d.Execution,
		Key:        d.Execution.ID,
		Created:    s.index,
		Stamp:      s.stamp,
		Record:     e.Record,
		Signatures: e.Signatures,
	}
	if err := s.checkRecordSignatures(row, d); err != nil {
		return nil, err
	}

	var before fleet.Execution
	if old := s.Execution(row.ID); old != nil {
		before = old.Execution
		row.Created = old.Created
	}
	if err := s.checkOrder(&before, d); err != nil {
		return nil, err
	}
	if err := s.checkLocks(&before, &d.Execution); err != nil {
		return nil, err
	}

	// checkOrder has verified that the record starts with the earlier steps.
	added := row.Steps[len(before.Steps):]
	if err := s.sendNewStepCommand(d, added, e.Command); err != nil {
		return nil, err
	}
	if err := s.applyEffect(d, e.Effect); err != nil {
		return nil, err
	}

	s.PutSigningTrust(s.Trust()) // Restore needs this list of voters to verify the record
	s.PutExecution(row)
	s.cancelSteps(row)
	return row, s.releaseLabels(&row.Execution)
}

// checkRecordSignatures checks that enough current voters signed d, the record of row, and did so recently.
func (s *step) checkRecordSignatures(row *state.Execution, d *entry.Derived) error {
	trust := s.Trust()
	currentTrust := d.Fleet == s.fleet && d.Epoch == trust.Epoch && d.TrustVersion == trust.Version
	if !currentTrust || !row.SignedBy(trust) {
		return fleet.Errorf(fleet.Unauthenticated, "execution %s is not signed by %d of the present voters", row.ID, trust.K)
	}
	if !withinDerivedLife(s.stamp, d.Stamp) {
		return fleet.Errorf(fleet.Expired, "execution %s was signed at %s; fleet time is %s",
			row.ID, formatTime(d.Stamp), formatTime(s.stamp))
	}
	return nil
}

// sendNewStepCommand creates the command of a record's new steps, if any. The voters signed only the
// digest in the step, so the entry's command must match it.
func (s *step) sendNewStepCommand(d *entry.Derived, added []fleet.ExecutionStep, sent *entry.DerivedCommand) error {
	var sending []fleet.ExecutionStep
	for _, step := range added {
		if step.Command != "" {
			sending = append(sending, step)
		}
	}

	if len(sending) == 0 && sent == nil {
		return nil
	}
	if len(sending) != 1 || sent == nil || sending[0].Digest != sent.Digest() {
		return fleet.Errorf(fleet.Unauthenticated, "the command is not the one that was signed for execution %s", d.Execution.ID)
	}
	return s.sendDerived(d, &sending[0], sent)
}

func (s *step) requireWindows() error {
	if s.Features() < entry.Level5 {
		return fleet.Errorf(fleet.Unavailable, "not all voters support maintenance windows and associations yet").
			WithHint("upgrade them: fleet upgrade --help")
	}
	return nil
}

// checkOrder checks that a record is the valid successor of before, which is empty for a new
// execution.
func (s *step) checkOrder(before *fleet.Execution, d *entry.Derived) error {
	e := &d.Execution
	isNew := before.ID == ""
	finished := !isNew && !before.Open()
	lacksApproval := e.Role != "" && e.Approved == nil

	switch {
	case e.Sequence != before.Sequence+1 || finished:
		return fleet.Errorf(fleet.Conflict, "record %d of execution %s cannot follow record %d", e.Sequence, e.ID, before.Sequence)
	case isNew && (!e.Scheduled() || e.ID != s.scheduledID(e)):
		return fleet.Errorf(fleet.Invalid, "execution %s has no start request, and is not a scheduled run", e.ID)
	case altersHistory(before, e):
		return fleet.Errorf(fleet.Invalid, "record %d of execution %s alters earlier records", e.Sequence, e.ID)
	case e.Started != 0 && lacksApproval:
		return fleet.Errorf(fleet.Invalid, "execution %s was not approved", e.ID)
	}

	return s.checkSource(before, d)
}

// checkSource checks that the runbook, association or window behind a record still allows it. The
// state may have changed since the voters derived the record at d.Index.
func (s *step) checkSource(before *fleet.Execution, d *entry.Derived) error {
	e := &d.Execution

	// These differ for an execution that an operator started, which has a row before its first record.
	isNew := before.ID == ""
	firstRecord := before.Sequence == 0

	switch {
	case e.Type == fleet.RunbookType && isNew:
		return s.checkRun(e, d.Index)
	case e.Type == fleet.AssociationType:
		// A freeze is a period without installations, so it matters only if the rollout installs.
		installs := len(e.Steps) > 0 && e.Steps[0].Installs
		if firstRecord && installs && ChangedSince(s.View, fleet.FreezeType, d.Index) {
			return fleet.Errorf(fleet.Conflict, "a freeze changed after execution %s was signed", e.ID)
		}
		return s.checkRollout(before, e)
	case e.Type == fleet.WindowType && firstRecord && e.Open():
		return s.checkWindowStart(e, d.Index)
	}
	return nil
}

// altersHistory reports whether e changes anything that its start request or an earlier record fixed.
func altersHistory(before, e *fleet.Execution) bool {
	sameStart := e.Type == before.Type && e.Name == before.Name && e.StartedBy == before.StartedBy && e.Role == before.Role
	if before.ID != "" && !sameStart {
		return true
	}

	samePlan := e.Source == before.Source && e.Owner == before.Owner &&
		e.StartBy == before.StartBy && e.Revision == before.Revision
	if before.Sequence > 0 && !samePlan {
		return true
	}

	if len(e.Steps) < len(before.Steps) {
		return true
	}
	sameCommand := func(a, b fleet.ExecutionStep) bool {
		return a.Command == b.Command && a.Digest == b.Digest && a.NotAfter == b.NotAfter && a.Turns == b.Turns
	}
	return !slices.EqualFunc(before.Steps, e.Steps[:len(before.Steps)], sameCommand)
}

// checkWindowStart checks the first record of a window's execution, which the voters derived at a log index.
func (s *step) checkWindowStart(e *fleet.Execution, index uint64) error {
	version := s.Window(e.Name)
	outdated := version == nil || version.Index != e.Source
	paused := e.Scheduled() && s.Paused(fleet.WindowType, e.Name) // an operator can still start a paused window
	if outdated || paused || ChangedSince(s.View, fleet.FreezeType, index) {
		return fleet.Errorf(fleet.Conflict, "window %s or a freeze changed after execution %s was signed", e.Name, e.ID)
	}
	return s.checkIdle(e)
}

// scheduledID returns the ID that an execution must have if no operator started it, or "".
func (s *step) scheduledID(e *fleet.Execution) string {
	switch {
	case e.Type == fleet.WindowType:
		return fleet.ScheduledID(s.fleet, e.Name, e.Due)
	case e.Type == fleet.AssociationType:
		return s.Rollouts(e.Name).NextID(s.fleet, e.Name, e.Revision)
	case e.Parent() != "": // started by a step of another execution
		return fleet.ChildID(e.Run.Parent, e.Run.Step, e.Run.Child)
	case e.Run != nil: // a runbook that an event triggered
		return fleet.TriggeredID(s.fleet, e.Name, e.Run.Event)
	}
	return ""
}

// checkRollout checks a record of an association's rollout. A rollout tries a new version on the
// hosts and, if that passes, activates it, so that they enforce it from then on.
//
// Only the newest version may start, reach further hosts or become active, and only while the
// association is not paused.
func (s *step) checkRollout(before, e *fleet.Execution) error {
	if e.Revision == "" {
		return nil // the rollout did not start
	}

	// A rollout can always halt or end without activating its version.
	ends := !e.Open() && before.Sequence > 0
	if !e.Activated && (e.Halted || ends) {
		return nil
	}

	version := s.Newest(e.Type, e.Name)
	outdated := version == nil || version.Index != e.Source
	activatesAfterStop := e.Activated && s.StoppedBy(e.ID) != ""
	if outdated || s.Paused(e.Type, e.Name) || activatesAfterStop {
		return fleet.Errorf(fleet.Conflict, "association %s changed after execution %s was signed", e.Name, e.ID)
	}
	return s.checkIdle(e)
}

// checkIdle rejects an execution if its window or association already has another unfinished
// execution.
func (s *step) checkIdle(e *fleet.Execution) error {
	other := OtherOpen(s.View, e)
	switch {
	case other == nil:
		return nil
	case e.Type == fleet.AssociationType:
		return fleet.Errorf(fleet.Conflict, "association %s is already being rolled out, as %s", e.Name, other.ID).
			WithHint("wait for it, or stop it with: fleet state pause %s", e.Name)
	}

	return fleet.Errorf(fleet.Conflict, "window %s is already running, as %s", e.Name, other.ID).
		WithHint("wait for it, or stop it with: fleet window stop %s", e.Name)
}

// OtherOpen returns another open execution of the same window or association, or nil.
func OtherOpen(v state.View, e *fleet.Execution) *state.Execution {
	for _, other := range v.ExecutionsOf(e.Type, e.Name) {
		if other.Open() && other.ID != e.ID {
			return other
		}
	}
	return nil
}

// ChangedSince reports whether any definition of a type was put, labeled, unpinned or removed after a log index.
func ChangedSince(v state.View, typ string, index uint64) bool {
	moved := func(l fleet.DefinitionLabel) bool { return l.Index > index }
	const anyPrefix, fromStart, noLimit = "", "", 0
	for _, d := range v.Definitions(typ, anyPrefix, fromStart, noLimit) {
		if d.Newest().Index > index || d.Unpinned > index || slices.ContainsFunc(d.Labels, moved) {
			return true
		}
	}
	return false
}
