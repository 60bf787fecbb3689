package statewriter

import (
	"context"
	"encoding/json"
	"slices"

	"fleet/node/cluster/backup"
	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func (c *Control) scheduleBackup(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseScheduleBackup(body)
	if err != nil {
		return nil, err
	}
	if err := c.requireLevelIf(ctx, entry.RoleLevel, entry.NeedsRoleLevel, body); err != nil {
		return nil, err
	}
	if err := c.requireLevelIf(ctx, entry.BackupKeysLevel, entry.NeedsBackupKeysLevel, body); err != nil {
		return nil, err
	}
	if err := c.requireLevelIf(ctx, entry.TrustLevel, entry.NeedsBackupFilesLevel, body); err != nil {
		return nil, err
	}

	if req.Audit {
		by, err := c.signer(proof)
		if err != nil {
			return nil, err
		}
		owner := c.cfg.FSM.Store().Owner(fleet.OperatorName(req.Owner), state.Present)
		if err := checkAuditBackup(by, owner); err != nil {
			return nil, err
		}
	}

	e := &entry.ScheduleBackup{Authority: c.newAuthority(body, proof)}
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
		if err := engine.CheckSchedule(c.cfg.FSM.Store().View, req.Schedule); err != nil {
			return nil, err
		}
	}

	// Each committed change triggers an immediate backup, which evicts the oldest one, so skip
	// requests that change nothing.
	store, err := c.Read(ctx, false)
	if err != nil {
		return nil, err
	}
	known := store.BackupSchedule(fleet.ScheduleName(req.Name))
	if known != nil && sameSchedule(known, req) && raftfsm.StillMayBackUp(store.View, known) == nil {
		view := fleet.BackupScheduleOf(known)
		view.Unchanged = true
		return json.Marshal(view)
	}

	s, err := proposeAs[*fleet.BackupSchedule](ctx, c, e)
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
func (c *Control) resumeAutomation(ctx context.Context, _, _ []byte) ([]byte, error) {
	store, err := c.Read(ctx, false)
	if err == nil && store.PausedSince() != 0 {
		resumed := entry.Note{Condition: state.AutomationCondition, Value: state.AutomationResumed}
		_, err = c.propose(ctx, &entry.Notes{Stamp: c.cfg.Now().UnixNano(), Voter: c.cfg.Self, Notes: []entry.Note{resumed}})
	}
	return []byte("{}"), err
}
