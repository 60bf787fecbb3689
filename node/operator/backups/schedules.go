package backups

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/definition"
	"fleet/node/trust/ops"
)

type scheduleRecord = operator.Record[fleet.BackupScheduleView]

// scheduleRecords is fleet.DescribeBackupSchedulesResult with the fields of newer releases.
type scheduleRecords struct {
	Schedules []scheduleRecord
}

var describeScheduleRecords = ops.Op[fleet.DescribeBackupSchedulesRequest, scheduleRecords]{Operation: ops.DescribeBackupSchedules.Operation}

func inspectSchedule(r *scheduleRecord) *definition.Unreadable {
	return r.Inspect("backup schedule", string(r.View.Name), "Voters")
}

// Schedules returns the backup schedules, or only the named ones. A schedule with fields of a
// newer release is included, and reported with operator.NoteUnreadable.
func Schedules(ctx context.Context, api *client.Client, names ...fleet.ScheduleName) ([]fleet.BackupScheduleView, error) {
	var records scheduleRecords
	if err := describeScheduleRecords.Call(ctx, api, fleet.DescribeBackupSchedulesRequest{}, &records); err != nil {
		return nil, err
	}

	schedules := []fleet.BackupScheduleView{}
	for _, record := range records.Schedules {
		if len(names) > 0 && !slices.Contains(names, record.View.Name) {
			continue
		}
		operator.NoteUnreadable(ctx, inspectSchedule(&record))
		schedules = append(schedules, record.View)
	}
	return schedules, nil
}

// scheduleToReplace returns the stored schedule with a name, or nil if there is none. It fails if
// replacing the schedule would drop a field that a newer release stored.
func scheduleToReplace(ctx context.Context, api *client.Client, name fleet.ScheduleName) (*fleet.BackupScheduleView, error) {
	var records scheduleRecords
	if err := describeScheduleRecords.Call(ctx, api, fleet.DescribeBackupSchedulesRequest{}, &records); err != nil {
		return nil, err
	}

	for _, record := range records.Schedules {
		if record.View.Name != name {
			continue
		}
		if unreadable := inspectSchedule(&record); unreadable != nil {
			return nil, unreadable.Err()
		}
		return &record.View, nil
	}
	return nil, nil
}

// StoredSettings returns the settings of a schedule, or nil if there is none.
func StoredSettings(ctx context.Context, api *client.Client, name fleet.ScheduleName) (*fleet.ScheduleBackupRequest, error) {
	old, err := scheduleToReplace(ctx, api, name)
	if old == nil {
		return nil, err
	}
	return settingsOf(old), nil
}

func settingsOf(s *fleet.BackupScheduleView) *fleet.ScheduleBackupRequest {
	return &fleet.ScheduleBackupRequest{
		Schedule:   s.Schedule,
		Timezone:   s.Timezone,
		Directory:  s.Directory,
		Keep:       s.Keep,
		Recipients: s.Recipients,
		Audit:      s.Audit,
		Keys:       s.Keys,
		Files:      s.Files,
	}
}

// PutSchedule creates or replaces a backup schedule. With nil settings it changes only the
// owner. owner is a service account or the caller; if it is empty, a service account that
// owns the schedule keeps it.
func PutSchedule(ctx context.Context, api *client.Client, name fleet.ScheduleName, settings *fleet.ScheduleBackupRequest,
	owner fleet.OperatorName) (*fleet.BackupScheduleView, error) {
	old, err := scheduleToReplace(ctx, api, name)

	// A caller who states everything needs no permission to read.
	statesEverything := settings != nil && owner != ""
	mayOnlyWrite := statesEverything && fleet.KindOf(err) == fleet.Denied
	if err != nil && !mayOnlyWrite {
		return nil, err
	}

	var req fleet.ScheduleBackupRequest
	switch {
	case settings != nil:
		req = *settings
	case old == nil:
		return nil, fleet.Errorf(fleet.NotFound, "backup schedule %q not found", name).
			WithHint("to create it, add --directory and --recipient")
	default:
		req = *settingsOf(old)
	}
	req.Name = name

	req.Owner = owner
	if owner == "" && old != nil {
		req.Owner = old.Owner
	}
	if req.Owner == api.Operator() {
		req.Owner = "" // the signer is the default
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
