package control

import (
	"context"
	"encoding/json"
	"slices"

	"fleet/node/cluster/backup"
	"fleet/node/fleet"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

func (c *Control) scheduleBackup(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseScheduleBackup(body)
	if err != nil {
		return nil, err
	}
	if entry.NeedsRoleLevel(body) {
		if err := c.requireLevel(ctx, entry.RoleLevel); err != nil {
			return nil, err
		}
	}
	e := &entry.ScheduleBackup{Authority: c.authority(body, proof)}
	if !req.Remove { // Apply looks at the form only
		if _, _, err := backup.ParseSchedule(&fleet.BackupSchedule{
			Schedule: req.Schedule, Timezone: req.Timezone, Recipients: req.Recipients, Modified: e.Stamp,
		}); err != nil {
			return nil, err
		}
	}
	// Each decision makes a backup at once, and the oldest goes for it: one that changes
	// nothing must not.
	store, err := c.Read(ctx, false)
	if err != nil {
		return nil, err
	}
	if known := store.BackupSchedule(fleet.ScheduleName(req.Name)); known != nil && raftfsm.StillMayBackUp(store.View, known) == nil &&
		known.Schedule == req.Schedule && known.Timezone == req.Timezone && known.Directory == req.Directory && known.Keep == req.Keep &&
		slices.Equal(known.Recipients, req.Recipients) && string(known.Owner) == req.Owner {
		view := fleet.BackupScheduleOf(known)
		view.Unchanged = true
		return json.Marshal(view)
	}
	s, err := decideEntry[*fleet.BackupSchedule](ctx, c, e)
	if err != nil {
		return nil, err
	}
	return json.Marshal(fleet.BackupScheduleOf(s))
}
