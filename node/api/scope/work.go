package scope

import (
	"fmt"
	"slices"

	"fleet/node/feature/coverage"
	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// SeesWork reports whether the caller may read a piece of standing work.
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
		return true // the caller has just proposed it
	}
	if s.SeesDefinition(w.Type.Name, w.Name) {
		return true
	}
	return w.Owner == s.By.Name && s.Store.Owner(w.Owner, v.Stamp) != nil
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
	return state.OwnerName(v) == s.By.Name && s.Store.Owner(s.By.Name, v.Stamp) != nil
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

// ReadsRuns reports whether the caller may read what a version of an association printed on a
// host. Each version can have another document and account.
func (s *Scope) ReadsRuns(name string, version uint32, id fleet.NodeID) bool {
	if s.All {
		return true
	}

	v, err := s.Store.FindVersion(fleet.AssociationType, name, fmt.Sprint(version))
	if err != nil {
		return false
	}
	a, err := association.Parse(s.Store.DefinedContent(v.Content))
	if err != nil {
		return false
	}
	document, _ := fleet.CutSelector(AssociationDocument(a))
	readableOn := s.commandTest(commandKind{document, policy.Account(a.RunAs)})
	return readableOn(id)
}
