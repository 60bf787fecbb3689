package config

import (
	"fmt"

	"filippo.io/age"
)

// Sessions is what this host demands of who opens a session on it.
type Sessions struct {
	// Auditors are public keys of age, "age1...", separated by commas. With any,
	// every session is recorded for whoever holds one of their private keys, and ends
	// when no voter takes the recording.
	Auditors string `yaml:"auditors,omitempty"`

	// Recording is "required" when no session is to begin without auditors.
	Recording string `yaml:"recording,omitempty"`
}

// recordingRequired is the one word of Sessions.Recording.
const recordingRequired = "required"

// maxAuditors bounds the list: each makes every piece of a recording longer.
const maxAuditors = 8

// Auditors gives the keys of Sessions.Auditors, and whether there must be one.
func (c *Config) Auditors() (keys []age.Recipient, required bool, err error) {
	if keys, err = parseAuditors(c.Sessions.Auditors); err != nil {
		return nil, false, fmt.Errorf("sessions.auditors: %w", err)
	}
	return keys, c.Sessions.Recording == recordingRequired, nil
}

func parseAuditors(v string) ([]age.Recipient, error) {
	return parseKeys(v, maxAuditors, func(s string) (age.Recipient, error) { return age.ParseX25519Recipient(s) })
}
