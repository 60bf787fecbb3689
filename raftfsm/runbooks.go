package raftfsm

// This file checks permissions to read and start runbooks. Apply never parses a runbook's content.
//
// A runbook is a stored, versioned list of steps. An operator, an event (a "trigger") or a step of a
// parent run starts it. A manual run normally has its starter's permissions. If the runbook has an
// owner, it "delegates" instead: it has the owner's permissions, which may exceed the starter's.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// ReadsRunbook reports whether a runbook is visible to a principal.
func ReadsRunbook(v state.View, by *fleet.Operator, name string) bool {
	may := policy.Of(by)
	return may.Has(policy.ReadFleet) ||
		may.Allows(policy.Request{Operation: policy.ReadDocuments, Document: name}) ||
		Manages(v, by, fleet.RunbookType, name)
}

// DefaultRunbook returns the default version of a runbook, or nil.
func DefaultRunbook(v state.View, name string) *fleet.DefinitionVersion {
	if d := v.Definition(fleet.RunbookType, name); d != nil {
		const defaultVersion = ""
		return d.Select(defaultVersion)
	}
	return nil
}

// Delegates reports whether a manually started run uses the permissions of the service account
// that owns the runbook. Only the default version does, so that old versions lose those
// permissions when a runbook is corrected.
func Delegates(v state.View, name string, version uint32) bool {
	d := DefaultRunbook(v, name)
	return d != nil && d.N == version && d.Attributes[fleet.OwnerAttribute] != ""
}

// mayStartRunbook checks the permission to start a run. Each step's permissions are checked
// when the step runs.
func mayStartRunbook(v state.View, by *fleet.Operator, req *entry.SignalV1) error {
	if !ReadsRunbook(v, by, req.Name) {
		return policy.Denied("operator %q may not read or start runbook %s", by.Name, req.Name)
	}
	d := v.Definition(fleet.RunbookType, req.Name)
	if d == nil || d.Newest().Removed || d.Version(req.Version) == nil {
		return fleet.Errorf(fleet.NotFound, "version %d of runbook %q not found", req.Version, req.Name).
			WithHint("list them with: fleet runbook ls")
	}

	delegates := Delegates(v, req.Name, req.Version)
	if delegates && req.Role != "" {
		return fleet.Errorf(fleet.Invalid,
			"runbook %s runs with the permissions of its owner, so it cannot be started with a role", req.Name)
	}

	may := policy.Of(by)
	signalErr := may.Check(policy.Request{Operation: policy.SignalExecution, Name: req.Name})
	if signalErr == nil {
		return nil
	}

	// Without that permission, a principal can start only a run that gives it no further access.
	if !delegates {
		// The run has the starter's own permissions, so it is enough that they may send some command.
		return may.Check(policy.Request{Operation: policy.SendCommand, Partial: true})
	}

	// The run has the owner's permissions, so the starter must already have all of those.
	version := d.Version(req.Version)
	owner := v.Owner(state.OwnerName(version), version.Stamp)
	if owner == nil || !may.Has(policy.ActAs) {
		return signalErr
	}
	if _, lacks := may.Lacks(policy.Of(owner)); lacks {
		return signalErr
	}
	return nil
}

// checkRun validates the first record of a run that no operator started. The voters compute and sign
// that record from their state at a log index, and the leader commits it later. checkRun rejects it
// if the entries in between have made it obsolete.
func (s *step) checkRun(e *fleet.Execution, index uint64) error {
	// Reject the run if another triggered run was committed after the voters derived this one.
	// Otherwise a leader could bypass the rate limit by having many runs signed before committing
	// any.
	triggeredSince := func(other *state.Execution) bool {
		byTrigger := other.Run != nil && other.Run.Trigger != 0 // triggers are numbered from 1
		return byTrigger && other.Created > index
	}
	if e.Parent() == "" && slices.ContainsFunc(s.ExecutionsOf(e.Type, e.Name), triggeredSince) {
		return fleet.Errorf(fleet.Conflict, "another event started runbook %s after run %s was signed", e.Name, e.ID)
	}

	if !s.stillTriggered(e) {
		return fleet.Errorf(fleet.Conflict, "the trigger of run %s changed after the run was signed", e.ID)
	}
	return nil
}

// stillTriggered reports whether the cause of a run still applies: the runbook version that has
// the trigger, or the parent's step.
func (s *step) stillTriggered(e *fleet.Execution) bool {
	if e.Parent() == "" {
		version := DefaultRunbook(s.View, e.Name)
		return version != nil && version.Index == e.Source && !s.Paused(e.Type, e.Name)
	}

	parent := s.Execution(e.Parent())
	if parent == nil || !parent.Open() || e.Run.Step >= len(parent.Steps) {
		return false
	}
	caller := &parent.Steps[e.Run.Step]
	return !caller.Status.Final() && !caller.Cancelled && !s.StepStopped(parent.ID, caller)
}
