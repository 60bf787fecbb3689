package patchspec

import (
	"fmt"
	"time"
)

// SnapshotUsed is the snapshot that a report is based on.
type SnapshotUsed struct {
	Name    string    `json:"Name"`
	Created time.Time `json:"Created"`
	Expires time.Time `json:"Expires,omitzero"`

	Requested string `json:"Requested,omitempty"` // the snapshot or label that the step named; empty for the host's default
}

// Describe returns the snapshot's name and age.
func (s *SnapshotUsed) Describe(now time.Time) string {
	days := max(0, int(now.Sub(s.Created).Hours()/24))
	age := fmt.Sprintf("%d days", days)
	if days == 1 {
		age = "1 day"
	}
	return fmt.Sprintf("snapshot %s of %s, %s old", s.Name, s.Created.UTC().Format(time.DateOnly), age)
}

// Expired returns why the snapshot no longer establishes compliance, or "".
func (s *SnapshotUsed) Expired(now time.Time) string {
	if s == nil || s.Expires.IsZero() || !now.After(s.Expires) {
		return ""
	}
	return fmt.Sprintf("snapshot %s passed its age limit on %s, so later fixes are not known: use a newer snapshot, or raise its --max-age and scan again",
		s.Name, s.Expires.UTC().Format(time.DateOnly))
}
