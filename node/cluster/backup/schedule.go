package backup

// This file parses a backup schedule: when it runs, and the public keys to which its backups are
// encrypted.

import (
	"io"
	"strings"
	"time"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/spec/schedule"
)

// ParseSchedule parses a schedule's expression and recipients, before or after it is signed.
// Apply checks only their form.
func ParseSchedule(s *fleet.BackupSchedule) (*schedule.Schedule, []age.Recipient, error) {
	when, err := schedule.Parse(s.Schedule, s.Timezone, signedAt(s))
	if err != nil {
		return nil, nil, err
	}
	to, err := ParseRecipients(strings.Join(s.Recipients, "\n"))
	return when, to, err
}

// ParseRecipients parses age public keys, one per line, and checks that they can be used together.
func ParseRecipients(lines string) ([]age.Recipient, error) {
	to, err := age.ParseRecipients(strings.NewReader(lines))
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "a recipient is not an age public key: %w", err).
			WithHint("generate a key pair with fleet backup keygen FILE; the public key starts with age1")
	}

	// Run a trial encryption, because age rejects some combinations of key types.
	if _, err := age.Encrypt(io.Discard, to...); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "these recipients cannot be combined: %w", err).
			WithHint("keys that start with age1pq1 cannot be mixed with other key types")
	}
	return to, nil
}

// signedAt returns when a schedule was signed, truncated to seconds like the times in file names.
func signedAt(s *fleet.BackupSchedule) time.Time {
	return time.Unix(0, s.Modified).Truncate(time.Second)
}
