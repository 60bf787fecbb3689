package raftfsm

// This file stores backup schedules. Voters encrypt each backup to the schedule's recipients, who can
// then read all committed state. Permissions are therefore checked when a schedule is stored, and
// again later by StillMayBackUp. A backup "with keys" also contains the voter's host identity.

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// opCreateBackup is the permission to read all committed state.
const opCreateBackup = "CreateBackup"

// mayBackUp requires CreateBackup as well as the permission to schedule, because a schedule
// discloses all committed state to its recipients.
func mayBackUp(op *fleet.Operator) error {
	required := []string{entry.KindScheduleBackup.Operation(), opCreateBackup}
	if missing, isMissing := firstMissingPermission(op, required); isMissing {
		return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException",
			"operator %q may not %s, which scheduled backups require", op.Name, missing)
	}
	return nil
}

// mayBackUpKeys requires a permanent administrator. The recipients of such backups can pose as
// the voters' hosts indefinitely, which no role or temporary access may lead to.
func mayBackUpKeys(op *fleet.Operator) error {
	isLease := op.Parent != ""
	if isPermanentAdmin(op) && !isLease {
		return nil
	}
	return policy.Denied(
		"%q may not schedule backups with keys: that requires the key of an operator who has all permissions and no expiry",
		op.Name)
}

var errBackupKeysLevel = fleet.Errorf(fleet.Conflict, "scheduled backups with keys require release 0.5.0 on all voters").
	WithHint("upgrade them: fleet upgrade --help")

var errBackupFilesLevel = fleet.Errorf(fleet.Conflict, "backups with stored files require release 0.6.0 on all voters").
	WithHint("upgrade them: fleet upgrade --help")

// checkScheduleLevel rejects a request with a field that not all voters support yet. An older voter
// rejects a field that it does not know, and all voters must reach the same result.
func (s *step) checkScheduleLevel(request []byte) error {
	if entry.NamesRoleFields(request) {
		if err := s.requireRoles(); err != nil {
			return err
		}
	}
	if entry.NamesAudit(request) && s.Features() < entry.Level6 {
		return entry.ErrNeedsLevel6 // both levels require the same release
	}
	if entry.NamesBackupKeys(request) && s.Features() < entry.Level7 {
		return errBackupKeysLevel
	}
	if entry.NamesBackupFiles(request) && s.Features() < entry.Level8 {
		return errBackupFilesLevel
	}
	return nil
}

// scheduleBackup creates, replaces or removes a schedule, and returns its name.
func scheduleBackup(s *step, e *entry.ScheduleBackup, op *fleet.Operator) (string, error) {
	req, err := entry.ParseScheduleBackup(e.Request)
	if err != nil {
		return "", err
	}
	if err := s.checkScheduleLevel(e.Request); err != nil {
		return "", err
	}

	known := s.BackupSchedule(fleet.ScheduleName(req.Name))
	if req.Remove {
		if known == nil {
			return "", fleet.Errorf(fleet.NotFound, "backup schedule %q not found", req.Name).
				WithHint("list them with: fleet backup schedule ls")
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
	s.storeRequest(entry.KindScheduleBackup, req.Name, &e.Authority)
	return req.Name, nil
}

// newSchedule builds the row for a request applied at stamp.
func newSchedule(req *entry.ScheduleBackupV1, op fleet.OperatorName, stamp int64) *fleet.BackupSchedule {
	return &fleet.BackupSchedule{
		Name:       fleet.ScheduleName(req.Name),
		Schedule:   req.Schedule,
		Timezone:   req.Timezone,
		Directory:  req.Directory,
		Keep:       req.Keep,
		Recipients: req.Recipients,
		Operator:   op,
		Modified:   stamp,
		Owner:      fleet.OperatorName(req.Owner),
		Audit:      req.Audit,
		Keys:       req.Keys,
		Files:      req.Files,
	}
}

// answerSchedule returns the schedule, or a stub with only its name if it was deleted.
func answerSchedule(s *step, name string) any {
	if row := s.BackupSchedule(fleet.ScheduleName(name)); row != nil {
		return row
	}
	return &fleet.BackupSchedule{Name: fleet.ScheduleName(name)}
}

// StillMayBackUp checks that a schedule's owner, or else its signing key, still has the
// required permissions. Otherwise a demoted operator, or the thief of a revoked key, would
// keep receiving backups.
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
		return fleet.Errorf(fleet.Denied, "the schedule was signed by %s, whose key was revoked or has expired", row.Operator).
			WithHint("give it another owner: fleet backup schedule put %s --owner NAME", row.Name)
	}
	if row.Keys {
		return mayBackUpKeys(op)
	}
	if row.Audit && !policy.Of(op).Has(policy.ReadFleet) {
		return fleet.Errorf(fleet.Denied, "operator %q may no longer back up the audit trail: that requires Read without limits", op.Name).
			WithHint("store the schedule again, as another operator or without --with-audit")
	}
	return mayBackUp(op)
}

// loadSchedule verifies a snapshot's backup schedule by rebuilding it from its signed request, because
// the snapshot may come from a compromised voter. r.step is the state that is being loaded, and
// r.old is the one that this replica already has.
func (r *restorer) loadSchedule(row *fleet.BackupSchedule) error {
	if r.step.BackupSchedule(row.Name) != nil {
		return errDuplicateRow
	}

	signed, op, err := r.signedBy(entry.KindScheduleBackup, string(row.Name))
	if err != nil {
		return err
	}
	req, err := entry.ParseScheduleBackup(signed.Request)
	if err != nil {
		return err
	}
	want := newSchedule(req, op, signed.Stamp)
	if err := checkRowMatches("schedule", string(row.Name), row, want); err != nil {
		return err
	}

	if known := r.old.BackupSchedule(row.Name); known != nil && row.Modified < known.Modified {
		return fmt.Errorf("schedule %s would be rolled back to an older version", row.Name)
	}
	r.step.PutBackupSchedule(row)
	return nil
}
