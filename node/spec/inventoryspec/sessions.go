package inventoryspec

import "context"

// SessionPolicyType is the type name of SessionPolicy.
const SessionPolicyType = "Fleet:SessionPolicy"

// SessionPolicy is the policy that the running agent enforces, which may differ from
// its configuration file. It is its own Collector.
type SessionPolicy struct {
	Recording         Number `help:"1 if sessions are recorded"`
	RecordingRequired Number `help:"1 if sessions are refused unless they are recorded"`
	RemoteForwarding  Number `help:"1 if ssh -R is permitted"`
	AgentForwarding   Number `help:"1 if ssh -A is permitted"`
	Syslog            Number `help:"1 if transcripts are sent to syslog"`
	HostAuditors      Number `help:"number of auditors in the host's own configuration"`
	Policies          string `help:"recording policies in effect, as NAME:VERSION, comma-separated"`
}

// Type implements inventory.Collector.
func (SessionPolicy) Type() string { return SessionPolicyType }

// Collect implements inventory.Collector.
func (p SessionPolicy) Collect(context.Context) (Content, error) {
	return Rows([]SessionPolicy{p}), nil
}
