// Package logging provides the agent's slog handler, whose levels can change at run time. The
// output format depends on the destination:
//
//   - Terminal, file or container: slog's text or JSON.
//   - systemd journal: a "<N>" priority prefix, the message, and key=value
//     attributes. The journal adds the timestamp.
//   - Windows event log: the same message and attributes, in an event whose
//     type matches the level.
//
// The level can be overridden for one component or for all, until restart or for a limited time.
package logging

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
)

// ComponentKey is the attribute that names the logging component.
const ComponentKey = "component"

// Form is an output format.
type Form string

// Output formats.
const (
	Text    Form = "text"
	JSON    Form = "json"
	Journal Form = "journal"
)

// Levels holds the current log levels. It is safe for concurrent use.
type Levels struct {
	configured slog.Level

	mu          sync.RWMutex // guards the fields below
	all         slog.Level
	byComponent map[string]slog.Level // by component
	until       map[string]*override  // timed overrides by component; "" means all components
	after       func(time.Duration, func()) (stop func() bool)
	known       map[string]bool // components that have a logger
}

type override struct {
	stop func() bool
	end  time.Time
}

// maxComponents bounds the overrides and the names that are remembered.
const maxComponents = 64

// NewLevels returns Levels set to the configured level.
func NewLevels(configured slog.Level) *Levels {
	return &Levels{
		configured:  configured,
		all:         configured,
		byComponent: map[string]slog.Level{},
		until:       map[string]*override{},
		known:       map[string]bool{},
		after:       func(d time.Duration, f func()) func() bool { return time.AfterFunc(d, f).Stop },
	}
}

// levelOf returns a component's level.
func (l *Levels) levelOf(component string) slog.Level {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if level, ok := l.byComponent[component]; ok {
		return level
	}
	return l.all
}

func (l *Levels) register(component string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.known) < maxComponents {
		l.known[component] = true
	}
}

// Set overrides a component's level for d, or until the agent exits if d is 0. An empty
// component means all components, and clears their individual overrides.
func (l *Levels) Set(component string, level slog.Level, d time.Duration) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if component != "" && !l.known[component] {
		return fleet.Errorf(fleet.NotFound, "component %.60q not found", component).
			WithHint("use one of %s, or omit --component for all components", strings.Join(slices.Sorted(maps.Keys(l.known)), ", "))
	}

	if component == "" {
		for name := range l.byComponent {
			l.resetLocked(name)
		}
	}
	l.resetLocked(component)
	if component == "" {
		l.all = level
	} else {
		l.byComponent[component] = level
	}

	if d > 0 {
		o := &override{end: time.Now().Add(d)}
		l.until[component] = o
		o.stop = l.after(d, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			if l.until[component] == o { // skip if a newer override has replaced this one
				l.resetLocked(component)
			}
		})
	}
	return nil
}

// Reset restores the configured level for every component.
func (l *Levels) Reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for name := range l.byComponent {
		l.resetLocked(name)
	}
	l.resetLocked("")
}

func (l *Levels) resetLocked(component string) {
	if o := l.until[component]; o != nil {
		o.stop()
		delete(l.until, component)
	}
	if component == "" {
		l.all = l.configured
	} else {
		delete(l.byComponent, component)
	}
}

// State returns the current levels. The entry with an empty component is the default.
func (l *Levels) State() []fleet.LogLevel {
	l.mu.RLock()
	defer l.mu.RUnlock()
	row := func(component string, level slog.Level) fleet.LogLevel {
		s := fleet.LogLevel{Component: component, Level: strings.ToLower(level.String())}
		if o := l.until[component]; o != nil {
			s.Until = fleet.InstantOf(o.end.UnixNano())
		}
		return s
	}
	state := []fleet.LogLevel{row("", l.all)}
	for _, name := range slices.Sorted(maps.Keys(l.byComponent)) {
		state = append(state, row(name, l.byComponent[name]))
	}
	return state
}

// handler filters records by Levels and passes them to the wrapped handler.
type handler struct {
	slog.Handler
	levels    *Levels
	component string
}

// lowestLevel makes an inner handler accept every record, because handler has already filtered them.
const lowestLevel = slog.Level(-128)

// New makes a logger that writes to w.
func New(w io.Writer, form Form, levels *Levels) *slog.Logger {
	everything := &slog.HandlerOptions{Level: lowestLevel}
	var inner slog.Handler
	switch form {
	case JSON:
		inner = slog.NewJSONHandler(w, everything)
	case Journal:
		inner = newLineHandler(func(level slog.Level, line []byte) error {
			_, err := w.Write(slices.Concat([]byte(priority(level)), line, []byte("\n")))
			return err
		})
	default:
		inner = slog.NewTextHandler(w, everything)
	}
	return slog.New(&handler{Handler: inner, levels: levels})
}

// Enabled reports whether a record of this level is written.
func (h *handler) Enabled(_ context.Context, level slog.Level) bool {
	return level >= h.levels.levelOf(h.component)
}

// WithAttrs implements slog.Handler. It records the component attribute, which selects the log level.
func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	next := &handler{Handler: h.Handler.WithAttrs(attrs), levels: h.levels, component: h.component}
	for _, a := range attrs {
		if a.Key == ComponentKey {
			next.component = a.Value.String()
			h.levels.register(next.component)
		}
	}
	return next
}

// WithGroup implements slog.Handler. The new handler has the same component.
func (h *handler) WithGroup(name string) slog.Handler {
	return &handler{Handler: h.Handler.WithGroup(name), levels: h.levels, component: h.component}
}

// lineHandler writes each record as one line without time and level, for destinations that
// record both themselves.
type lineHandler struct {
	attrs slog.Handler // formats attributes as key=value into out.line
	out   *output
}

// output is shared by a lineHandler and all handlers derived from it.
type output struct {
	mu   sync.Mutex // guards line and serializes emit
	line bytes.Buffer
	emit func(level slog.Level, line []byte) error
}

// messageMark is a placeholder for the message, which Handle writes itself.
const messageMark = "\x00message"

func newLineHandler(emit func(level slog.Level, line []byte) error) *lineHandler {
	out := &output{emit: emit}
	options := &slog.HandlerOptions{Level: lowestLevel, ReplaceAttr: dropLevelAndMessage}
	return &lineHandler{out: out, attrs: slog.NewTextHandler(&out.line, options)}
}

// dropLevelAndMessage removes the built-in level and message, but keeps attributes with the same keys.
func dropLevelAndMessage(groups []string, a slog.Attr) slog.Attr {
	_, holdsLevel := a.Value.Any().(slog.Level)
	isLevel := a.Key == slog.LevelKey && holdsLevel
	isMessage := a.Key == slog.MessageKey && a.Value.String() == messageMark
	if len(groups) == 0 && (isLevel || isMessage) {
		return slog.Attr{}
	}
	return a
}

func (l *lineHandler) Enabled(context.Context, slog.Level) bool { return true }

// priority returns the syslog priority prefix for a level.
func priority(level slog.Level) string {
	switch {
	case level >= slog.LevelError:
		return "<3>"
	case level >= slog.LevelWarn:
		return "<4>"
	case level >= slog.LevelInfo:
		return "<6>"
	}
	return "<7>"
}

// Handle writes one record as one line.
func (l *lineHandler) Handle(ctx context.Context, r slog.Record) error {
	l.out.mu.Lock()
	defer l.out.mu.Unlock()
	l.out.line.Reset()
	// Messages from Raft and memberlist can contain line breaks.
	l.out.line.WriteString(strings.NewReplacer("\n", " ", "\r", " ").Replace(r.Message))
	l.out.line.WriteByte(' ')

	r.Message = messageMark
	r.Time = time.Time{} // slog omits a zero time
	if err := l.attrs.Handle(ctx, r); err != nil {
		return err
	}
	return l.out.emit(r.Level, bytes.TrimRight(l.out.line.Bytes(), " \n"))
}

func (l *lineHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &lineHandler{out: l.out, attrs: l.attrs.WithAttrs(attrs)}
}

func (l *lineHandler) WithGroup(name string) slog.Handler {
	return &lineHandler{out: l.out, attrs: l.attrs.WithGroup(name)}
}
