package sessionbroker

// How a host's own policy and the fleet's recording policies combine.

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"fleet/node/feature/session"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/recording"
	"fleet/node/spec/warning"
)

const warnDroppedFor = time.Hour

// Policy is a host's configuration for sessions.
type Policy struct {
	Auditors []age.Recipient // if empty, nothing is recorded
	Required bool            // refuse sessions if there are no auditors

	Syslog       bool   // send transcripts to syslog
	SyslogSocket string // if empty, transcript lines count as dropped

	RemoteForwarding, AgentForwarding bool
}

// mergedWith returns p merged with the fleet's recording policies, which can enable settings but
// never disable them.
func (p Policy) mergedWith(policies []association.Recording) Policy {
	p.Auditors = slices.Clone(p.Auditors)
	for _, r := range policies {
		auditors, _ := recording.Recipients(r.Auditors) // association.ParseList has checked them
		for _, a := range auditors {
			if !slices.ContainsFunc(p.Auditors, func(known age.Recipient) bool { return fmt.Sprint(known) == fmt.Sprint(a) }) {
				p.Auditors = append(p.Auditors, a)
			}
		}
		p.Syslog = p.Syslog || r.Syslog
	}
	return p
}

// collector reports the policy in effect.
type collector struct{ *Part }

func (collector) Type() string { return inventoryspec.SessionPolicyType }

func (c collector) Collect(ctx context.Context) (inventoryspec.Content, error) {
	policies := c.host.RecordingPolicies()
	var names []string
	for _, r := range policies {
		names = append(names, r.String())
	}

	p := c.policy.mergedWith(policies)
	return inventoryspec.SessionPolicy{
		Recording:         inventoryspec.Yes(len(p.Auditors) > 0),
		RecordingRequired: inventoryspec.Yes(p.Required),
		RemoteForwarding:  inventoryspec.Yes(p.RemoteForwarding),
		AgentForwarding:   inventoryspec.Yes(p.AgentForwarding),
		Syslog:            inventoryspec.Yes(p.Syslog),
		HostAuditors:      inventoryspec.N(len(c.policy.Auditors)),
		Policies:          strings.Join(names, ","),
	}.Collect(ctx)
}

// transcribe adds a transcript to a session if its policy asks for one. Call end after the session.
func (r *record) transcribe(policy Policy, c *session.Config) (end func()) {
	if !policy.Syslog {
		return func() {}
	}

	s := &r.report.Summary
	c.Transcript = session.NewTranscript(policy.SyslogSocket, s.CommandId, s.Operator, s.User)
	return func() {
		dropped, err := c.Transcript.Close()
		if dropped == 0 {
			return
		}
		c.Logger.Warn("transcript lines not sent to syslog", "session", c.ID, "lines", dropped, "err", err)
		c.Event(fmt.Sprintf("transcript lines not sent to syslog: %d", dropped))
		r.part.lastDrop.Store(&drop{c.ID, dropped, err, time.Now()})
	}
}

// drop describes a session whose transcript is incomplete.
type drop struct {
	session fleet.CommandID
	lines   int
	err     error
	at      time.Time
}

// Warnings reports emergency sessions and incomplete transcripts.
func (p *Part) Warnings() []fleet.Warning {
	warnings := p.spool().Warnings()
	if d := p.lastDrop.Load(); d != nil && time.Since(d.at) < warnDroppedFor {
		warnings = append(warnings, warning.TranscriptDropped.With(d.session, d.lines, d.err))
	}
	return warnings
}
