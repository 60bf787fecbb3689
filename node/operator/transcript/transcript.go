// Package transcript turns a session recording into lines of text with times, which a person can
// read and search.
//
// Terminal output goes through a terminal emulator, so a command reads as it did after editing, and
// a wrapped line is one line. Emulation alone would hide text that was overwritten, so a line is
// also written out just before it loses any: every letter and digit that a screen showed is in some
// line.
//
// A compromised host controls its recordings. Memory use has a fixed limit, the work is proportional
// to the size of the recording, and lines have no control characters.
package transcript

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/protocol/sessioncast"
)

// Kinds of lines. A command without a terminal has "stdin", "stdout" and "stderr" instead.
const (
	Screen = "screen" // shown on a terminal
	Erased = "erased" // shown on a terminal, and then edited or overwritten
	Note   = "note"   // an event of the session, or a remark about the lines around it
)

// A Line is one line of a transcript.
type Line struct {
	At      fleet.Instant `json:"At"` // when it last changed, by the host's clock
	Kind    string        `json:"Kind"`
	Channel int           `json:"Channel,omitempty"` // 0 for the first terminal and for the session's events
	Text    string        `json:"Text"`              // control characters are written as escapes, such as \x1b
}

// Format returns the line with its time and kind. They have columns of their own, so that a
// session's output cannot imitate them.
func (l Line) Format(zone *time.Location) string {
	kind := l.Kind
	if l.Channel != 0 {
		kind = fmt.Sprintf("%s.%d", kind, l.Channel)
	}
	at := time.Unix(int64(l.At), 0).In(zone)
	return fmt.Sprintf("%s  %-8s  %s", at.Format(operator.DateForm), kind, l.Text)
}

// ErrNotEmulated is returned after the last line of a recording that took too much work to emulate.
var ErrNotEmulated = errors.New("the recording redraws its screen too often to be emulated, so edited lines may be garbled")

// Read calls emit with each line of a decrypted recording. It summarizes runs of lines such as the
// states of a progress bar. If the recording is damaged, it emits what came before the damage, and
// then returns an error.
func Read(ctx context.Context, recording io.Reader, emit func(Line) error) error {
	folded := &folder{emit: emit}
	err := transcribe(ctx, recording, folded.add)
	return errors.Join(err, folded.close())
}

// Search is like Read, but emits only the lines that contain a text, and summarizes nothing. It
// ignores case, invisible characters and the amount of white space.
func Search(ctx context.Context, recording io.Reader, text string, emit func(Line) error) error {
	if err := CheckSearch(text); err != nil {
		return err
	}

	wanted := searchForm(text)
	return transcribe(ctx, recording, func(e entry) error {
		if !e.contains(wanted) {
			return nil
		}
		return emit(e.escaped())
	})
}

// An entry is a line whose text is not escaped yet, with what the filters need to know about it.
type entry struct {
	Line
	of       *screenLine // the line of a screen of which this is a version
	finished bool        // a line feed ended this version, so it may be a command that ran
	overlap  string      // the end of the previous line, if this one may continue it
}

func (e entry) escaped() Line {
	e.Text = operator.EscapeExcept(e.Text, func(r rune) bool { return r == '\t' })
	return e.Line
}

// A transcriber passes each event to the terminal or stream of its channel, and collects their lines.
type transcriber struct {
	ctx context.Context
	out *typingFilter
	err error // the first error from out or ctx; no lines are emitted after it

	now    fleet.Instant // of the current event
	budget int64         // the work that emulation may still do; see limits.go

	terminals   []*terminal // the most recently used one is last
	streams     []*stream   // likewise
	notEmulated bool        // the budget ran out
}

func transcribe(ctx context.Context, from io.Reader, emit func(entry) error) error {
	recording, err := sessioncast.OpenRecording(from)
	if err != nil {
		return err
	}

	began := fleet.Instant(min(max(recording.Began.Unix(), 0), maxSeconds))
	t := &transcriber{ctx: ctx, out: &typingFilter{emit: emit}, now: began, budget: initialBudget}
	t.terminal(0).resize(recording.Size)

	var readErr error
	for readErr == nil && !t.stopped() {
		var event sessioncast.Event
		event, readErr = recording.Next()
		if readErr == nil {
			t.now = max(t.now, began+fleet.Instant(min(event.At, maxSeconds)))
			t.handle(event)
		}
	}
	t.close()

	switch {
	case t.err != nil:
		return t.err
	case !errors.Is(readErr, io.EOF):
		return readErr
	case t.notEmulated:
		return ErrNotEmulated
	}
	return nil
}

func (t *transcriber) handle(event sessioncast.Event) {
	switch event.Kind {
	case "shown":
		t.terminal(event.Channel).write(event.Text)
	case "resize":
		t.terminal(event.Channel).resize(event.Text)
	case "note":
		t.settle()
		t.note(0, event.Text)
	default:
		t.settle()
		t.stream(event.Kind, event.Channel).write(event.Text)
	}
}

// settle emits the finished lines of the terminal that was used last, so that they come before the
// lines of another channel.
func (t *transcriber) settle() {
	if len(t.terminals) > 0 {
		t.terminals[len(t.terminals)-1].settle()
	}
}

func (t *transcriber) close() {
	for _, term := range t.terminals {
		term.close()
	}
	for _, s := range t.streams {
		s.endLine()
	}
	if t.err == nil {
		t.err = t.out.close()
	}
}

func (t *transcriber) stopped() bool {
	if t.err == nil && t.ctx.Err() != nil {
		t.err = context.Cause(t.ctx)
	}
	return t.err != nil
}

// add emits a line, unless it is blank.
func (t *transcriber) add(e entry) {
	if strings.TrimSpace(e.Text) != "" && !t.stopped() {
		t.err = t.out.add(e)
	}
}

func (t *transcriber) note(channel int, text string) {
	t.add(entry{Line: Line{At: t.now, Kind: Note, Channel: channel, Text: text}})
}
