package state

import (
	"fleet/node/fleet"
)

// BackupSchedule returns the schedule with this name, or nil.
func (v View) BackupSchedule(name fleet.ScheduleName) *fleet.BackupSchedule {
	return first[fleet.BackupSchedule](v, "schedules", "id", string(name))
}

// BackupSchedules returns all backup schedules, sorted by name.
func (v View) BackupSchedules() []*fleet.BackupSchedule {
	return all[fleet.BackupSchedule](v, "schedules", "id")
}

// WatchBackupSchedules returns a channel that is closed when any schedule changes.
func (v View) WatchBackupSchedules() <-chan struct{} { return v.watch("schedules") }

// PutBackupSchedule adds or replaces a schedule.
func (t *Txn) PutBackupSchedule(s *fleet.BackupSchedule) { t.put("schedules", s) }

// DeleteBackupSchedule removes a schedule.
func (t *Txn) DeleteBackupSchedule(s *fleet.BackupSchedule) { t.remove("schedules", s) }
