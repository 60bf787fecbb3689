package statewriter

import (
	"context"
	"encoding/json"
	"slices"

	"fleet/node/cluster/backup"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func (w *Writer) scheduleBackup(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseScheduleBackup(body)
	if err != nil {
		return nil, err
	}

	if req.Audit {
		by, err := w.signer(proof)
		if err != nil {
			return nil, err
		}
		owner := w.cfg.FSM.Store().Owner(fleet.OperatorName(req.Owner), state.Present)
		if err := checkAuditBackup(by, owner); err != nil {
			return nil, err
		}
	}

	e := &entry.ScheduleBackup{Authority: w.newAuthority(body, proof)}
	if !req.Remove { // Apply checks only the syntax
		schedule := &fleet.BackupSchedule{
			Schedule:   req.Schedule,
			Timezone:   req.Timezone,
			Recipients: req.Recipients,
			Modified:   e.Stamp,
		}
		if _, _, err := backup.ParseSchedule(schedule); err != nil {
			return nil, err
		}
	}

	// Each committed change triggers an immediate backup, which evicts the oldest one, so skip
	// requests that change nothing.
	store, err := w.Read(ctx, false)
	if err != nil {
		return nil, err
	}
	known := store.BackupSchedule(fleet.ScheduleName(req.Name))
	if known != nil && sameSchedule(known, req) && raftfsm.StillMayBackUp(store.View, known) == nil {
		view := fleet.BackupScheduleOf(known)
		view.Unchanged = true
		return json.Marshal(view)
	}

	s, err := proposeAs[*fleet.BackupSchedule](ctx, w, e)
	if err != nil {
		return nil, err
	}
	return json.Marshal(fleet.BackupScheduleOf(s))
}

// sameSchedule reports whether a request has the settings of a stored schedule.
func sameSchedule(known *fleet.BackupSchedule, req *entry.ScheduleBackupV1) bool {
	return known.Schedule == req.Schedule &&
		known.Timezone == req.Timezone &&
		known.Directory == req.Directory &&
		known.Keep == req.Keep &&
		slices.Equal(known.Recipients, req.Recipients) &&
		string(known.Owner) == req.Owner &&
		known.Audit == req.Audit &&
		known.Keys == req.Keys &&
		known.Files == req.Files
}

// checkAuditBackup decides whether an operator may schedule backups with the audit trail. owner is
// the schedule's service account, or nil.
func checkAuditBackup(by, owner *fleet.Operator) error {
	if !policy.Of(by).Has(policy.ReadFleet) {
		return policy.Denied("operator %q may not back up the audit trail: that requires Read without limits", by.Name)
	}

	// The schedule would keep delivering the trail after the operator's own access has ended.
	isTemporary := by.Parent != "" || by.Until != 0
	if isTemporary && owner != nil && !policy.Of(owner).Has(policy.ReadFleet) {
		return policy.Denied("your access is temporary, so service account %q needs Read without limits to back up the audit trail", owner.Name)
	}
	return nil
}

// resumeAutomation ends the pause after a restore.
func (w *Writer) resumeAutomation(ctx context.Context, _, _ []byte) ([]byte, error) {
	store, err := w.Read(ctx, false)
	if err == nil && store.PausedSince() != 0 {
		resumed := entry.Note{Condition: state.AutomationCondition, Value: state.AutomationResumed}
		_, err = w.propose(ctx, &entry.Notes{Stamp: w.cfg.Now().UnixNano(), Voter: w.cfg.Self, Notes: []entry.Note{resumed}})
	}
	return []byte("{}"), err
}
