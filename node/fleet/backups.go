package fleet

// ScheduleBackupRequest creates, replaces or removes a schedule on which every voter writes backups.
type ScheduleBackupRequest struct {
	Name       ScheduleName `json:"Name"`
	Remove     bool         `json:"Remove,omitempty"` // remove the schedule; the fields below must be absent
	Schedule   string       `json:"Schedule,omitempty"`
	Timezone   string       `json:"Timezone,omitempty"`
	Directory  string       `json:"Directory,omitempty"`
	Keep       int          `json:"Keep,omitempty"`
	Recipients []string     `json:"Recipients,omitempty"`
	Owner      OperatorName `json:"Owner,omitempty"` // a service account; absent: the signer
	Audit      bool         `json:"Audit,omitempty"` // include the audit trail
	Keys       bool         `json:"Keys,omitempty"`  // include each voter's host identity
	Files      bool         `json:"Files,omitempty"` // include software packages, hardening content and advisory data
}

// DescribeBackupSchedulesRequest has no members.
type DescribeBackupSchedulesRequest struct{}

// DescribeBackupSchedulesResult lists all schedules by name, with their status on each voter.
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
	Unchanged  bool          `json:"Unchanged,omitempty"` // set by ScheduleBackup if the request changed nothing
	Voters     []VoterBackup `json:"Voters,omitempty"`    // not set by ScheduleBackup
	Owner      OperatorName  `json:"Owner,omitempty"`     // a service account; absent if Operator owns it
	Audit      bool          `json:"Audit,omitempty"`     // backups include the audit trail
	Keys       bool          `json:"Keys,omitempty"`      // backups can be restored on an empty machine
	Files      bool          `json:"Files,omitempty"`     // backups include software packages, hardening content and advisory data
}

// VoterBackup is the status of a backup schedule on one voter.
type VoterBackup struct {
	InstanceId NodeID  `json:"InstanceId"`
	Name       string  `json:"Name"`
	Last       Instant `json:"Last,omitempty"` // time of the last successful backup; absent if none
	File       string  `json:"File,omitempty"` // path of that backup on the voter
	Size       int64   `json:"Size,omitempty"`
	Problem    string  `json:"Problem,omitempty"` // why there is no newer backup, or that the voter is unreachable
	Remedy     string  `json:"Remedy,omitempty"`
}

// BackupScheduleOf returns the API view of a schedule.
func BackupScheduleOf(s *BackupSchedule) BackupScheduleView {
	return BackupScheduleView{
		Name:       s.Name,
		Schedule:   s.Schedule,
		Timezone:   s.Timezone,
		Directory:  s.Directory,
		Keep:       s.Keep,
		Audit:      s.Audit,
		Keys:       s.Keys,
		Files:      s.Files,
		Recipients: s.Recipients,
		Operator:   s.Operator,
		Modified:   InstantOf(s.Modified),
		Owner:      s.Owner,
	}
}
