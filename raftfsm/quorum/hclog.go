package quorum

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// newRaftLogger returns an hclog.Logger for Raft that forwards to log, preserving levels.
func newRaftLogger(log *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Debug, Output: io.Discard})
	l.RegisterSink(&sink{log: log, lastLogged: map[string]time.Time{}})
	return l
}

const (
	// repeatInterval is how long repeats of a warning are suppressed. Raft warns about an offline
	// voter twice a second.
	repeatInterval = time.Minute

	maxWarningKinds = 256
)

type sink struct {
	log *slog.Logger

	mu         sync.Mutex           // guards lastLogged
	lastLogged map[string]time.Time // when each warning was last logged, by message and peer
}

// repeats reports whether a warning was logged within repeatInterval.
func (s *sink) repeats(warning string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := time.Now()
	if at, ok := s.lastLogged[warning]; ok && now.Sub(at) < repeatInterval {
		return true
	}

	if len(s.lastLogged) >= maxWarningKinds {
		clear(s.lastLogged)
	}
	s.lastLogged[warning] = now
	return false
}

var levels = map[hclog.Level]slog.Level{
	hclog.Trace: slog.LevelDebug,
	hclog.Debug: slog.LevelDebug,
	hclog.Info:  slog.LevelInfo,
	hclog.Warn:  slog.LevelWarn,
	hclog.Error: slog.LevelError,
}

// Accept forwards one Raft log record. Repeated warnings are downgraded to Debug.
func (s *sink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	at := levels[level]
	if !s.log.Enabled(context.Background(), at) {
		return
	}

	attrs := slogArgs(args)
	switch {
	case slices.ContainsFunc(args, isNotAdmitted):
		at = slog.LevelDebug // normal at startup; a separate warning is logged if it persists
	case at >= slog.LevelWarn && s.repeats(warningKey(msg, attrs)):
		at = slog.LevelDebug
	}
	s.log.Log(context.Background(), at, msg, attrs...) //nolint:sloglint // the message is Raft's
}

// slogArgs converts hclog's alternating keys and values for slog.
func slogArgs(args []any) []any {
	out := make([]any, len(args))
	for i, a := range args {
		switch v := a.(type) {
		case hclog.Format: // a format string and its operands
			a = fmt.Sprintf(v[0].(string), v[1:]...)
		case error: // printed by the handler
		case fmt.Stringer:
			a = v.String() // format eagerly: Raft passes itself, and its state changes
		}

		isKey := i%2 == 0
		if isKey && a == "error" {
			a = "err"
		}
		out[i] = a
	}
	return out
}

// isNotAdmitted reports whether arg is errNotAdmitted. A peer's error arrives only as text.
func isNotAdmitted(arg any) bool {
	err, ok := arg.(error)
	return ok && strings.Contains(err.Error(), errNotAdmitted.Error())
}

// warningKey identifies the repeats of a warning by its message and the peer that it is about.
func warningKey(msg string, attrs []any) string {
	for i := 0; i+1 < len(attrs); i += 2 {
		if key, value := attrs[i], attrs[i+1]; key == "peer" || key == "target" {
			msg += fmt.Sprint(" ", value)
		}
	}
	return msg
}
