package sessionbroker

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"

	"fleet/node/feature/session"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/sessionwire"
)

// Endings in addition to those of package session.
const (
	revoked       = "revoked"
	unknownEnding = "unknown"
)

// record tracks one session for the host's log and for the voters' session list.
type record struct {
	part  *Part
	began time.Time

	mu     sync.Mutex // guards report
	report rpc.SessionReport
}

// recordLogin records a login.
func (p *Part) recordLogin(conn net.Conn, policy Policy, report rpc.SessionReport) *record {
	s := &report.Summary
	s.Began = fleet.InstantOf(p.host.Now().UnixNano())
	s.Source = conn.RemoteAddr().String()
	if _, ok := conn.RemoteAddr().(voterAddr); ok {
		s.Source = "via " + s.Source
	}
	s.Recorded = fleet.RecordedNo
	if len(policy.Auditors) > 0 {
		s.Recorded = fleet.RecordedYes
	}

	r := &record{part: p, began: time.Now(), report: report}
	r.publish("session opened", "reason", s.Reason)
	return r
}

// publish logs the session's state and queues it for the voters.
func (r *record) publish(message string, attrs ...any) {
	s := &r.report.Summary
	level := slog.LevelInfo
	if s.Emergency {
		message = "emergency " + message
		level = slog.LevelWarn
	}

	//nolint:sloglint // one of four fixed messages
	r.part.host.Log("sessions").Log(context.Background(), level, message, append([]any{
		"session", s.CommandId, "operator", s.Operator, "account", s.User, "source", s.Source, "recorded", s.Recorded,
	}, attrs...)...)
	r.part.spool().Put(r.report)
}

// config returns the settings that ordinary and emergency sessions share.
func (r *record) config() session.Config {
	p := r.part
	s := &r.report.Summary
	return session.Config{
		ID:      s.CommandId,
		HostKey: p.key(),
		Logger:  p.host.Log("sessions"),
		Ended:   r.setResult,
		Command: func(line string) { p.spool().AddCommand(s.CommandId, line, time.Since(r.began)) },
		Title:   strings.TrimSuffix(fmt.Sprintf("%s as %s: %s", p.host.Name(), s.User, s.Reason), ": "),

		RemoteForwarding: p.policy.RemoteForwarding,
		AgentForwarding:  p.policy.AgentForwarding,
	}
}

func (p *Part) eventLine(text string) string {
	return p.host.Now().UTC().Format(time.RFC3339) + " " + text + "\n"
}

// addEvent adds a line to the summary of an emergency session, which has no command output.
func (r *record) addEvent(text string) {
	const omitted = "(further events omitted)\n"
	r.mu.Lock()
	defer r.mu.Unlock()

	s := &r.report.Summary
	line := r.part.eventLine(strings.ToValidUTF8(text, "?"))
	if strings.HasSuffix(s.Events, "\n"+omitted) {
		return
	}
	if len(s.Events)+len(line)+len(omitted) > fleet.MaxSessionEvents {
		line = omitted
	}
	s.Events += line
	r.part.spool().Put(r.report)
}

func (r *record) setResult(result session.Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := &r.report.Summary
	s.Ending = string(result.Ending)
	s.Signal = result.Signal
	s.Seconds = time.Since(r.began).Seconds()
	if result.Code >= 0 {
		s.ExitCode = &result.Code
	}
}

// A recordingState says how much of a session is recorded.
type recordingState struct {
	recorded string // such as fleet.RecordedYes
	chunks   uint32 // 0 unless the recording is complete
}

// finish records the logout, with the final state of the recording.
func (r *record) finish(wasRevoked bool, recording recordingState) {
	r.mu.Lock()
	defer r.mu.Unlock()

	s := &r.report.Summary
	s.Recorded = recording.recorded
	s.Chunks = recording.chunks
	switch {
	case s.Ending == "":
		s.Ending = unknownEnding
	case s.Ending == string(sessionwire.Killed) && wasRevoked:
		s.Ending = revoked
	}

	attrs := []any{"ending", s.Ending}
	if s.ExitCode != nil {
		attrs = append(attrs, "code", *s.ExitCode)
	}
	r.publish("session closed", attrs...)
}
