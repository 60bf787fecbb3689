package scope

import (
	"slices"

	"fleet/node/feature/coverage"
	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// SeesWork reports whether the caller may read w. Work is anything that stays in effect after an
// operator has set it up, such as a maintenance window, a backup schedule or a lease.
func (s *Scope) SeesWork(w *coverage.Work, now int64) bool {
	switch {
	case s.All:
		return true
	case w.Lease != nil:
		return s.SeesLease(w.Lease)
	case w.Type.Name == coverage.BackupSchedule:
		return s.HasAny(ops.ScheduleBackup.Name)
	case w.Type.Name == coverage.Operator:
		_, err := s.Overseen(w.Name, now)
		return err == nil
	case w.Type.Name == coverage.Activation:
		a := s.Store.Activation(fleet.ActivationID(w.Name))
		return a != nil && s.HasAny(ops.CreateActivation.Name) && s.SeesActivation(a)
	}

	// All other work is a definition.
	v := s.Store.Newest(w.Type.Name, w.Name)
	if v == nil {
		return true // it is not stored, so it comes from a change that the caller is previewing
	}
	if s.SeesDefinition(w.Type.Name, w.Name) {
		return true
	}
	return s.isOwner(w.Owner, v.Stamp)
}

// isOwner reports whether the caller is the owner of an object that was stored at the time stamp.
// Comparing names is not enough, because the owner may have been removed and the name reused.
func (s *Scope) isOwner(owner fleet.OperatorName, stamp int64) bool {
	return owner == s.By.Name && s.Store.Owner(owner, stamp) != nil
}

// SeesBackupSchedules reports whether the caller may read the backup schedules.
func (s *Scope) SeesBackupSchedules() bool {
	return s.All || s.HasAny(ops.ScheduleBackup.Name)
}

// SeesNotification reports whether the caller may read a notification. Owners may read their own.
func (s *Scope) SeesNotification(d *fleet.Definition) bool {
	if s.SeesDefinition(d.Type, d.Name) {
		return true
	}
	v := d.Newest()
	return s.isOwner(state.OwnerName(v), v.Stamp)
}

// SeesExecution reports whether the caller may read an execution. It returns false for nil.
func (s *Scope) SeesExecution(e *state.Execution) bool {
	if e == nil {
		return false
	}
	return s.All || raftfsm.ReadsExecution(s.Store.View, s.By, &e.Execution)
}

// SeesPatchRun reports whether the caller may read the execution of a patch run, or one of its commands.
func (s *Scope) SeesPatchRun(r *patchrun.Run) bool {
	if s.SeesExecution(r.Execution) {
		return true
	}
	return slices.ContainsFunc(r.Commands, func(c *fleet.Command) bool { return s.PortionOf(c) != nil })
}

// AssociationDocument returns an association's document reference.
func AssociationDocument(a *fleet.Association) string {
	switch {
	case a.Script != "":
		return "Fleet-RunShellScript"
	case a.Patch != "":
		return definition.PatchDocument
	case a.Runbook != "":
		return a.Runbook
	}
	return a.Document
}

// SeesRuns reports whether the caller may list the runs of a version of an association on a
// host. An association runs a document repeatedly, so this requires the same permission as reading
// a command with that document and account. Both can differ between versions.
func (s *Scope) SeesRuns(name string, version uint32, id fleet.NodeID) bool {
	if s.All {
		return true
	}

	_, a := s.associationAt(name, version)
	if a == nil {
		return false
	}

	document, _ := fleet.CutSelector(AssociationDocument(a)) // NAME:VERSION becomes NAME
	readableOn := s.commandTest(commandKind{document, policy.Account(a.RunAs)})
	return readableOn(id)
}
