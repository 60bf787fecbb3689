package config

import (
	"fmt"
	"runtime"
	"strings"

	"filippo.io/age"
)

// Sessions is this host's session policy.
type Sessions struct {
	// Auditors is a comma-separated list of age public keys ("age1..."). If it is set, every
	// session is recorded and encrypted to these keys, and is terminated if no voter accepts the
	// recording.
	Auditors string `yaml:"auditors,omitempty"`

	// Recording is "required" to reject sessions that have no auditors.
	Recording string `yaml:"recording,omitempty"`

	// Syslog sends a transcript of every session to the local syslog. It is off by default,
	// but a recording policy can turn it on.
	Syslog string `yaml:"syslog,omitempty"`

	// RemoteForwarding permits ssh -R. It is off by default.
	RemoteForwarding string `yaml:"remote-forwarding,omitempty"`

	// AgentForwarding permits ssh -A. It is off by default.
	AgentForwarding string `yaml:"agent-forwarding,omitempty"`
}

// recordingRequired is the only non-empty value of Sessions.Recording.
const recordingRequired = "required"

// maxAuditors limits the list, because each key enlarges every chunk of a recording.
const maxAuditors = 8

// Auditors returns the parsed Sessions.Auditors, and whether recording is required.
func (c *Config) Auditors() (keys []age.Recipient, required bool, err error) {
	if keys, err = parseAuditors(c.Sessions.Auditors); err != nil {
		return nil, false, fmt.Errorf("sessions.auditors: %w", err)
	}
	return keys, c.Sessions.Recording == recordingRequired, nil
}

func parseAuditors(v string) ([]age.Recipient, error) {
	return parseKeys(v, maxAuditors, func(s string) (age.Recipient, error) { return age.ParseX25519Recipient(s) })
}

// Forwarding reports whether remote forwarding and agent forwarding are enabled.
func (c *Config) Forwarding() (remote, agent bool) {
	remote, _ = parseSwitch(c.Sessions.RemoteForwarding) // Validate reports an invalid value
	agent, _ = parseSwitch(c.Sessions.AgentForwarding)
	return remote, agent
}

// Syslog reports whether this host's own configuration turns on transcripts, and the socket
// that takes them. The socket is empty on a platform without one.
func (c *Config) Syslog() (on bool, socket string) {
	on, _ = parseSwitch(c.Sessions.Syslog) // Validate reports an invalid value
	switch runtime.GOOS {
	case "linux":
		socket = "/dev/log"
	case "darwin":
		socket = "/var/run/syslog"
	}
	return on, socket
}

const switchValues = "true or false (also yes, no, on, off)"

func parseSwitch(v string) (bool, error) {
	switch strings.ToLower(v) {
	case "true", "yes", "on":
		return true, nil
	case "", "false", "no", "off":
		return false, nil
	}
	return false, fmt.Errorf("%.40q is not a boolean", v)
}
