package entry

import (
	"encoding/json"
	"regexp"
	"sync"

	"fleet/node/fleet"
)

// ScheduleBackup creates, replaces or deletes a backup schedule. Its request is a ScheduleBackupV1.
type ScheduleBackup struct{ Authority }

// Kind returns KindScheduleBackup.
func (*ScheduleBackup) Kind() Kind { return KindScheduleBackup }

// Check validates the fields.
func (b *ScheduleBackup) Check() error { return b.check(withoutID) }

// Backup schedule limits.
const (
	MaxBackupSchedules = 16 // per fleet
	MaxBackupsKept     = 1000
	MaxRecipients      = 16
	maxRecipient       = 4 << 10
	maxExpression      = 256 // SSM's limit
	maxDirectory       = 1024
)

// These patterns are deliberately loose: the valid schedules, time zones and recipients grow
// between releases, and all voters must reach the same result. Full validation happens before
// the entry is proposed, and again on each voter that runs a backup.
var (
	expressionPattern = regexp.MustCompile(`^[a-z]+\([A-Za-z0-9 ,*?/#:-]+\)$`)
	zonePattern       = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9_+/-]{0,64}$`) })
	recipientPattern  = regexp.MustCompile(`^age1[a-z0-9]+$`)
	absolutePattern   = regexp.MustCompile(`^(/|[A-Za-z]:\\)`)
)

// ScheduleBackupV1 is the signed request to schedule backups on every voter or, with Remove,
// to delete the schedule. Backups are encrypted to Recipients. Passphrases are not supported,
// because they would be stored in the log.
type ScheduleBackupV1 struct {
	Name       string   `json:"Name"`
	Remove     bool     `json:"Remove,omitempty"`     // if set, only Name is allowed
	Schedule   string   `json:"Schedule,omitempty"`   // in the syntax of node/spec/schedule
	Timezone   string   `json:"Timezone,omitempty"`   // IANA time zone name
	Directory  string   `json:"Directory,omitempty"`  // on each voter
	Keep       int      `json:"Keep,omitempty"`       // 1 to MaxBackupsKept, on each voter
	Recipients []string `json:"Recipients,omitempty"` // age public keys
	Owner      string   `json:"Owner,omitempty"`      // a service account; requires Level5
	Audit      bool     `json:"Audit,omitempty"`      // includes the audit trail; requires Level6
	Keys       bool     `json:"Keys,omitempty"`       // includes each voter's host identity; requires Level7
	Files      bool     `json:"Files,omitempty"`      // includes stored files; requires Level8
}

// NamesAudit reports whether a ScheduleBackupV1 has the field Audit. Voters below Level6
// reject it even if it is false.
func NamesAudit(request []byte) bool {
	var fields map[string]json.RawMessage
	return json.Unmarshal(request, &fields) == nil && fields["Audit"] != nil
}

// NamesBackupKeys reports whether a ScheduleBackupV1 has the field Keys. Voters below
// Level7 reject it even if it is false.
func NamesBackupKeys(request []byte) bool {
	var fields struct{ Keys json.RawMessage }
	return json.Unmarshal(request, &fields) == nil && fields.Keys != nil
}

// NamesBackupFiles reports whether a ScheduleBackupV1 has the field Files. Voters below
// Level8 reject it even if it is false.
func NamesBackupFiles(request []byte) bool {
	var fields struct{ Files json.RawMessage }
	return json.Unmarshal(request, &fields) == nil && fields.Files != nil
}

// ParseScheduleBackup reads the request of a ScheduleBackup.
func ParseScheduleBackup(b []byte) (*ScheduleBackupV1, error) { return parse[ScheduleBackupV1](b) }

func (r *ScheduleBackupV1) check() error {
	if _, err := fleet.ParseScheduleName(r.Name); err != nil {
		return invalidf(validation, "%v", err)
	}
	if r.Remove {
		hasText := r.Schedule != "" || r.Timezone != "" || r.Directory != "" || r.Owner != ""
		if hasText || r.Keep != 0 || r.Audit || r.Keys || r.Files || len(r.Recipients) != 0 {
			return invalidf(validation, "Remove cannot be combined with other schedule settings")
		}
		return nil
	}

	if len(r.Schedule) > maxExpression {
		return invalidf(validation, "Schedule of %d characters exceeds the limit of %d", len(r.Schedule), maxExpression)
	}
	if err := checkPattern("Schedule", r.Schedule, expressionPattern, "cron(...) or rate(...)"); err != nil {
		return err
	}
	if err := checkPattern("Timezone", r.Timezone, zonePattern(), "a time zone name"); err != nil {
		return err
	}

	if err := checkText("Directory", r.Directory, maxDirectory); err != nil {
		return err
	}
	if err := checkPattern("Directory", r.Directory, absolutePattern, "an absolute path"); err != nil {
		return err
	}
	if r.Keep < 1 || r.Keep > MaxBackupsKept {
		return invalidf(validation, "invalid Keep %d: expected 1 to %d", r.Keep, MaxBackupsKept)
	}

	if len(r.Recipients) == 0 || len(r.Recipients) > MaxRecipients {
		return invalidf(validation, "%d Recipients specified: expected 1 to %d", len(r.Recipients), MaxRecipients)
	}
	for _, key := range r.Recipients {
		if len(key) > maxRecipient {
			return invalidf(validation, "a recipient of %d characters exceeds the limit of %d", len(key), maxRecipient)
		}
		if err := checkPattern("recipient", key, recipientPattern, "an age public key"); err != nil {
			return err
		}
	}
	return nil
}
