package raftfsm

// An execution is one run of a maintenance window, association or runbook. No operator is present
// to sign its commands. Instead, each voter derives the execution's next state from its own copy
// of the fleet's state, and signs that as a "record". A Derive entry carries a record with the
// signatures of at least Trust.K voters. Each record repeats the earlier steps, and may add some.
//
// Apply does not repeat the derivation. It checks the signatures, the order of the steps, that
// what the voters read has not changed since, and the owner's permissions.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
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
	trust := s.Trust()
	currentTrust := d.Fleet == s.fleet && d.Epoch == trust.Epoch && d.TrustVersion == trust.Version
	if !currentTrust || !row.SignedBy(trust) {
		return nil, fleet.Errorf(fleet.Unauthenticated, "execution %s is not signed by %d of the present voters", row.ID, trust.K)
	}
	if !withinDerivedLife(s.stamp, d.Stamp) {
		return nil, fleet.Errorf(fleet.Expired, "execution %s was signed at %s; fleet time is %s",
			row.ID, formatTime(d.Stamp), formatTime(s.stamp))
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
	if err := s.sendAdded(d, added, e.Command); err != nil {
		return nil, err
	}
	if err := s.applyEffect(d, e.Effect); err != nil {
		return nil, err
	}

	s.PutSigningTrust(trust)
	s.PutExecution(row)
	s.cancelSteps(row)
	return row, s.releaseLabels(&row.Execution)
}

// sendAdded creates the command of a record's new steps, if any. The voters signed only the
// digest in the step, so the entry's command must match it.
func (s *step) sendAdded(d *entry.Derived, added []fleet.ExecutionStep, sent *entry.DerivedCommand) error {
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
	if s.Features() < entry.WindowLevel {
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
	case e.Parent() != "":
		return fleet.ChildID(e.Run.Parent, e.Run.Step, e.Run.Child)
	case e.Run != nil:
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

// reservedID returns the error for an operator's command whose ID is in the range reserved for
// derived commands. The leader chooses command IDs, so a compromised leader could otherwise
// use the ID of a future canary command, and replay the signed success as the canary's result.
func reservedID(id string) error {
	return fleet.Errorf(fleet.Invalid, "command ID %s is reserved for maintenance windows", id)
}

// MaySend checks that a principal may send a command to the hosts that it names.
func MaySend(v state.View, by *fleet.Operator, req *entry.SendCommandV1, stamp int64) error {
	if by.Limited() {
		_, err := newConfinement(v, by, stamp).commandTargets(req)
		return err
	}
	return policy.Of(by).Check(policy.Request{Operation: policy.SendCommand})
}

// sendDerived creates the command of a step.
func (s *step) sendDerived(d *entry.Derived, step *fleet.ExecutionStep, sent *entry.DerivedCommand) error {
	e := &d.Execution
	owner, err := s.ExecutionOwner(e, s.stamp)
	if err != nil {
		return err
	}

	// Partial asks only whether the owner may send commands at all. commandOf checks the hosts.
	if err := policy.Of(owner).Check(policy.Request{Operation: policy.SendCommand, Partial: true}); err != nil {
		return err
	}
	c, err := s.commandOf(sent.Send(step.Command), owner)
	if err != nil {
		return err
	}

	// The voters chose the targets from the state at d.Index. Their choice is void if its inputs changed.
	changed := func(id fleet.NodeID) bool { return s.Node(id).Index > d.Index }
	switch {
	case owner.Name != e.Owner || !e.Open() || e.Halted || s.StepStopped(e.ID, step):
		return fleet.Errorf(fleet.Conflict, "execution %s was stopped", e.ID)
	case s.stamp >= step.NotAfter:
		return fleet.Errorf(fleet.Expired, "the cutoff of execution %s has passed", e.ID)
	case slices.ContainsFunc(c.Targets, changed) || ChangedSince(s.View, "Baseline", d.Index):
		return fleet.Errorf(fleet.Conflict, "a host or baseline changed after execution %s was signed", e.ID)
	}

	limitToStep(c, e, step)
	s.PutContent(sent.Document)
	s.PutCommand(c)
	s.PutRequest(&state.Request{Kind: entry.KindDerive, Object: string(c.ID), Stamp: s.stamp, Request: sent.Request})

	// Do not wait for the targets that the record lists as offline.
	s.moveRows(c, func(row fleet.Invocation) fleet.Invocation {
		if _, offline := slices.BinarySearch(d.Offline, row.Index); offline {
			row.State = fleet.Undeliverable
			row.Reason = fleet.ReasonOffline
		}
		return row
	})
	return nil
}

// limitToStep makes a command part of an execution: no host starts it after the cutoff, step.NotAfter.
func limitToStep(c *fleet.Command, e *fleet.Execution, step *fleet.ExecutionStep) {
	c.Execution = e.ID
	c.Turns = step.Turns

	// An earlier cutoff always shortens the deadlines. A later one extends them only with Turns, where
	// each host waits until the cutoff for the leader to release it.
	shift := step.NotAfter - c.NotAfter
	if shift < 0 || c.Turns {
		c.NotAfter += shift
		c.Expires += shift
	}
}

// cancelledStates returns the states in which invocations of c must be cancelled, given the
// current state of its execution e.
func cancelledStates(v state.View, e *state.Execution, c *fleet.Command) []fleet.InvocationState {
	step := e.Step(c.ID)
	if step.Cancelled {
		return []fleet.InvocationState{fleet.Pending, fleet.Staged, fleet.Released, fleet.InProgress}
	}
	if !e.Halted && !v.StepStopped(e.ID, step) {
		return nil
	}

	// The execution was stopped, so hosts that have not started should not. With rate control (Staged),
	// a pending host is certain not to have started. Without it, its report may be on the way, and a
	// cancel would kill the running command. That is worth the risk only for an interrupted run or a
	// wait for offline hosts, and never for an installation.
	interrupted := !e.Open()
	waitsForOffline := c.DeliverySeconds > entry.PromptDelivery
	worthRisk := !step.Installs && (interrupted || waitsForOffline)
	if !c.Staged() && !worthRisk {
		return nil
	}
	return []fleet.InvocationState{fleet.Pending, fleet.Staged}
}

// cancelSteps cancels the invocations of an execution's open commands that should no longer run.
func (s *step) cancelSteps(e *state.Execution) {
	for i := range e.Steps {
		c := s.Command(e.Steps[i].Command)
		if c == nil || !c.Open() || c.Execution != e.ID {
			continue
		}

		if states := cancelledStates(s.View, e, c); c.Count(states...) > 0 {
			s.moveRows(c, func(row fleet.Invocation) fleet.Invocation {
				if slices.Contains(states, row.State) {
					row.State = row.State.Cancel()
				}
				return row
			})
		}
	}
}
