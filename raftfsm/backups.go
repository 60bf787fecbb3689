package raftfsm

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// opCreateBackup is the right to read all that was decided.
const opCreateBackup = "CreateBackup"

// mayBackUp accepts an operator who may also read all that was decided: a
// schedule gives that to whom it is encrypted to, every night.
func mayBackUp(op *fleet.Operator) error {
	if word, ok := lacks(op, []string{entry.KindScheduleBackup.Operation(), opCreateBackup}); ok {
		return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", "operator %q may not %s, which scheduled backups require", op.Name, word)
	}
	return nil
}

func scheduleBackup(s *step, e *entry.ScheduleBackup, op *fleet.Operator) (string, error) {
	req, err := entry.ParseScheduleBackup(e.Request)
	if err != nil {
		return "", err
	}
	if entry.NeedsRoleLevel(e.Request) {
		if err := s.requireRoles(); err != nil {
			return "", err
		}
	}
	if entry.NamesAudit(e.Request) && s.Features() < entry.RecoveryLevel {
		return "", entry.ErrPatchLevel
	}
	known := s.BackupSchedule(fleet.ScheduleName(req.Name))
	if req.Remove {
		if known == nil {
			return "", fleet.Errorf(fleet.NotFound, "backup schedule %q not found", req.Name).WithHint("list them with: fleet backup schedule ls")
		}
		s.DeleteBackupSchedule(known)
		if r := s.Request(entry.KindScheduleBackup, req.Name); r != nil {
			s.DeleteRequest(r)
		}
		return req.Name, nil
	}
	if err := mayBackUp(op); err != nil {
		return "", err
	}
	if known == nil && len(s.BackupSchedules()) >= entry.MaxBackupSchedules {
		return "", fleet.Errorf(fleet.TooLarge, "the fleet has reached the limit of %d backup schedules", entry.MaxBackupSchedules).
			WithHint("remove one with: fleet backup schedule rm NAME")
	}
	s.PutBackupSchedule(newSchedule(req, op.Name, s.stamp))
	s.keep(entry.KindScheduleBackup, req.Name, &e.Authority)
	return req.Name, nil
}

// newSchedule is the row that a request makes at stamp.
func newSchedule(req *entry.ScheduleBackupV1, op fleet.OperatorName, stamp int64) *fleet.BackupSchedule {
	return &fleet.BackupSchedule{
		Name: fleet.ScheduleName(req.Name), Schedule: req.Schedule, Timezone: req.Timezone, Directory: req.Directory, Keep: req.Keep,
		Recipients: req.Recipients, Operator: op, Modified: stamp, Owner: fleet.OperatorName(req.Owner), Audit: req.Audit,
	}
}

// answerSchedule is the schedule; only its name is known once it was ended.
func answerSchedule(s *step, name string) any {
	if row := s.BackupSchedule(fleet.ScheduleName(name)); row != nil {
		return row
	}
	return &fleet.BackupSchedule{Name: fleet.ScheduleName(name)}
}

// StillMayBackUp accepts a schedule whose operator could make it now, with the
// key that signed it: who may not read everything any more does not go on
// getting it by what he left behind, and neither does who stole his key.
func StillMayBackUp(v state.View, row *fleet.BackupSchedule) error {
	if row.Owner != "" {
		owner := v.Owner(row.Owner, row.Modified)
		if owner == nil || owner.Over(v.LastStamp()) {
			return fleet.Errorf(fleet.Denied, "its owner, service account %s, was removed or has expired", row.Owner).
				WithHint("give it another owner: fleet backup schedule put %s --owner NAME", row.Name)
		}
		return mayBackUp(owner)
	}
	op, err := v.Signer(entry.KindScheduleBackup, string(row.Name))
	if err != nil || op.Over(v.LastStamp()) {
		return fleet.Errorf(fleet.Denied, "the schedule was signed by %s, whose key has no rights any more", row.Operator).
			WithHint("give it another owner: fleet backup schedule put %s --owner NAME", row.Name)
	}
	return mayBackUp(op)
}

// loadSchedule makes the row again from what was signed, as loadTarget does.
func (r *restorer) loadSchedule(row *fleet.BackupSchedule) error {
	if r.step.BackupSchedule(row.Name) != nil {
		return errTwice
	}
	ev, op, err := r.signedBy(entry.KindScheduleBackup, string(row.Name))
	if err != nil {
		return err
	}
	req, err := entry.ParseScheduleBackup(ev.Request)
	if err != nil {
		return err
	}
	if err := same("schedule", string(row.Name), row, newSchedule(req, op, ev.Stamp)); err != nil {
		return err
	}
	if known := r.old.BackupSchedule(row.Name); known != nil && row.Modified < known.Modified {
		return fmt.Errorf("schedule %s would become what it was before", row.Name)
	}
	r.step.PutBackupSchedule(row)
	return nil
}
