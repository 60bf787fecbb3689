package backups

import (
	"cmp"
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

// PutSchedule creates or replaces a backup schedule. With nil settings it changes only the
// owner. owner is a service account or the caller; if it is empty, a service account that
// owns the schedule keeps it.
func PutSchedule(ctx context.Context, api *client.Client, name fleet.ScheduleName, settings *fleet.ScheduleBackupRequest,
	owner fleet.OperatorName) (*fleet.BackupScheduleView, error) {
	var all fleet.DescribeBackupSchedulesResult
	if settings == nil || owner == "" {
		if err := ops.DescribeBackupSchedules.Call(ctx, api, fleet.DescribeBackupSchedulesRequest{}, &all); err != nil {
			return nil, err
		}
	}
	var req fleet.ScheduleBackupRequest
	var old fleet.BackupScheduleView
	i := slices.IndexFunc(all.Schedules, func(s fleet.BackupScheduleView) bool { return s.Name == name })
	if i >= 0 {
		old = all.Schedules[i]
	}
	switch {
	case settings != nil:
		req = *settings
	case i < 0:
		return nil, fleet.Errorf(fleet.NotFound, "backup schedule %q not found", name).WithHint("to create it, add --directory and --recipient")
	default:
		req = fleet.ScheduleBackupRequest{Schedule: old.Schedule, Timezone: old.Timezone, Directory: old.Directory, Keep: old.Keep, Recipients: old.Recipients, Audit: old.Audit}
	}
	if req.Name, req.Owner = name, cmp.Or(owner, old.Owner); req.Owner == api.Operator() {
		req.Owner = ""
	}
	saved := new(fleet.BackupScheduleView)
	if err := ops.ScheduleBackup.Call(ctx, api, req, saved); err != nil {
		return nil, err
	}
	// Voters ignore a request that differs from a working schedule only in its signer.
	if owner == api.Operator() && saved.Operator != owner {
		return nil, fleet.Errorf(fleet.Conflict, "backup schedule %s is unchanged and still belongs to %s", name, saved.Operator).
			WithHint("name a service account as the owner, or repeat the command after removing %s", saved.Operator)
	}
	return saved, nil
}
