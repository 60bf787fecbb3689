package fleet

// ScheduleBackupRequest makes every voter write backups by a schedule, or
// replaces that schedule, or ends it.
type ScheduleBackupRequest struct {
	Name       ScheduleName `json:"Name"`
	Remove     bool         `json:"Remove,omitempty"` // ends it; then all below is absent
	Schedule   string       `json:"Schedule,omitempty"`
	Timezone   string       `json:"Timezone,omitempty"`
	Directory  string       `json:"Directory,omitempty"`
	Keep       int          `json:"Keep,omitempty"`
	Recipients []string     `json:"Recipients,omitempty"`
	Owner      OperatorName `json:"Owner,omitempty"` // a service account; absent: the signer
	Audit      bool         `json:"Audit,omitempty"` // include the audit trail
}

// DescribeBackupSchedulesRequest has no members.
type DescribeBackupSchedulesRequest struct{}

// DescribeBackupSchedulesResult is all schedules by name, and what each voter
// made of them.
type DescribeBackupSchedulesResult struct {
	Schedules []BackupScheduleView `json:"Schedules"`
}

// BackupScheduleView is one schedule.
type BackupScheduleView struct {
	Name       ScheduleName  `json:"Name"`
	Schedule   string        `json:"Schedule"`
	Timezone   string        `json:"Timezone,omitempty"`
	Directory  string        `json:"Directory"`
	Keep       int           `json:"Keep"`
	Recipients []string      `json:"Recipients"`
	Operator   OperatorName  `json:"Operator"`
	Modified   Instant       `json:"Modified"`
	Next       Instant       `json:"Next,omitempty"`
	Unchanged  bool          `json:"Unchanged,omitempty"` // answer of ScheduleBackup: it stood so already
	Voters     []VoterBackup `json:"Voters,omitempty"`    // not in the answer of ScheduleBackup
	Owner      OperatorName  `json:"Owner,omitempty"`     // a service account; absent if Operator owns it
	Audit      bool          `json:"Audit,omitempty"`     // backups include the audit trail
}

// VoterBackup is how one voter stands with a schedule.
type VoterBackup struct {
	InstanceId NodeID  `json:"InstanceId"`
	Name       string  `json:"Name"`
	Last       Instant `json:"Last,omitempty"` // when the newest good one was made; absent: there is none
	File       string  `json:"File,omitempty"` // its path on that host
	Size       int64   `json:"Size,omitempty"`
	Problem    string  `json:"Problem,omitempty"` // why there is no newer one, or that the voter does not answer
	Remedy     string  `json:"Remedy,omitempty"`
}

// BackupScheduleOf is a schedule as it is shown.
func BackupScheduleOf(s *BackupSchedule) BackupScheduleView {
	return BackupScheduleView{
		Name: s.Name, Schedule: s.Schedule, Timezone: s.Timezone, Directory: s.Directory, Keep: s.Keep, Audit: s.Audit, Recipients: s.Recipients,
		Operator: s.Operator, Modified: InstantOf(s.Modified), Owner: s.Owner,
	}
}
