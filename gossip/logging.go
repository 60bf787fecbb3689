package gossip

import (
	"bytes"
	"context"
	"log/slog"
	"sync"
	"time"
)

// Remote members can trigger memberlist log lines and must not be able to fill the disk. Lines
// beyond logBurst per logInterval are logged at Debug.
const (
	logInterval = 10 * time.Second
	logBurst    = 20
	logLine     = 512 // bytes of a line that are kept

	// repeatInterval is how long repeats of a warning are suppressed. With UDP blocked, memberlist
	// would otherwise warn on every probe, once a second.
	repeatInterval  = 10 * time.Minute
	maxWarningKinds = 64
)

// unencryptedWarning matches a memberlist warning that does not apply, because port.go
// encrypts in place of memberlist.
var unencryptedWarning = []byte("without encryption!")

// logBridge turns memberlist's lines, "[WARN] memberlist: text", into records
// of the same level.
type logBridge struct {
	log *slog.Logger

	mu         sync.Mutex           // guards the fields below
	since      time.Time            // start of the current logInterval
	lines      int                  // lines in that interval
	suppressed int                  // those of them beyond logBurst
	lastLogged map[string]time.Time // when each kind of warning was last logged
}

func newLogBridge(log *slog.Logger) *logBridge {
	return &logBridge{log: log, lastLogged: map[string]time.Time{}}
}

// Write logs one memberlist line.
func (b *logBridge) Write(line []byte) (int, error) {
	level, text := parseLine(line)
	level, suppressed := b.throttle(level, text)
	if !b.log.Enabled(context.Background(), level) {
		return len(line), nil
	}
	attrs := []slog.Attr{slog.String("text", string(text[:min(len(text), logLine)]))}
	if suppressed > 0 {
		attrs = append(attrs, slog.Int("suppressed", suppressed))
	}
	b.log.LogAttrs(context.Background(), level, "memberlist", attrs...)
	return len(line), nil
}

// throttle returns the level at which to log a line: Debug if the line is irrelevant, repeated or
// over the rate limit, and otherwise its own. suppressed is as for count.
func (b *logBridge) throttle(level slog.Level, text []byte) (_ slog.Level, suppressed int) {
	irrelevant := bytes.HasSuffix(text, unencryptedWarning) || bytes.HasPrefix(text, conflicting)
	if irrelevant || level == slog.LevelDebug {
		return slog.LevelDebug, 0
	}
	if level >= slog.LevelWarn && b.repeats(text, time.Now()) {
		return slog.LevelDebug, 0
	}

	suppressed, overLimit := b.count(time.Now())
	if overLimit {
		return slog.LevelDebug, 0
	}
	return level, suppressed
}

// repeats reports whether a similar warning was logged recently, and otherwise records this one.
// Warnings are compared by their first five words, since names and numbers come later.
func (b *logBridge) repeats(text []byte, now time.Time) bool {
	words := bytes.Fields(text)
	kind := string(bytes.Join(words[:min(len(words), 5)], []byte(" ")))

	b.mu.Lock()
	defer b.mu.Unlock()
	if at, ok := b.lastLogged[kind]; ok && now.Sub(at) < repeatInterval {
		return true
	}
	if len(b.lastLogged) >= maxWarningKinds {
		clear(b.lastLogged)
	}
	b.lastLogged[kind] = now
	return false
}

// count counts a line and reports whether it exceeds the rate limit. For the first line of an
// interval, it also returns how many lines the previous interval suppressed.
func (b *logBridge) count(now time.Time) (suppressed int, overLimit bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.Sub(b.since) >= logInterval {
		suppressed = b.suppressed
		b.suppressed = 0
		b.since = now
		b.lines = 0
	}
	b.lines++
	if b.lines > logBurst {
		b.suppressed++
		return 0, true
	}
	return suppressed, false
}

// conflicting matches memberlist's repeated address conflict error, which
// members.NotifyConflict logs only once.
var conflicting = []byte("Conflicting address for ")

var levels = map[string]slog.Level{
	"DEBUG": slog.LevelDebug, "INFO": slog.LevelInfo, "WARN": slog.LevelWarn, "ERR": slog.LevelError, "ERROR": slog.LevelError,
}

// parseLine splits a line into its level and its text. A line without a level
// is a warning: memberlist forgets it in a few places where something failed.
func parseLine(line []byte) (slog.Level, []byte) {
	line = bytes.TrimSpace(line)
	level := slog.LevelWarn
	if rest, ok := bytes.CutPrefix(line, []byte("[")); ok {
		if word, text, ok := bytes.Cut(rest, []byte("]")); ok {
			if l, known := levels[string(word)]; known {
				level, line = l, bytes.TrimSpace(text)
			}
		}
	}
	return level, bytes.TrimPrefix(line, []byte("memberlist: "))
}
