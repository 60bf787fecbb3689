package session

import (
	"bufio"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"time"

	"fleet/node/lib/sleep"
)

// maxLine limits a line of a recording. It fits maxStreamBytes in base64, or one terminal read
// with every byte escaped.
const maxLine = 2 << 20

// Event is an entry in a recording.
type Event struct {
	At      float64 `json:"at"`                // seconds since the recording started
	Kind    string  `json:"kind"`              // shown, resize, note, stdin, stdout or stderr
	Channel int     `json:"channel,omitempty"` // 0 for the first terminal and for notes
	Text    string  `json:"text"`
}

// kinds maps event codes to Event.Kind; see record.go.
var kinds = map[string]string{
	codeShown: "shown", codeResize: "resize", codeMark: "note", "terminal": "shown", "resize": "resize",
	"stdin": "stdin", "stdout": "stdout", "stderr": "stderr",
}

// Recording is a streaming reader for a decrypted recording.
type Recording struct {
	lines *bufio.Scanner
	line  int

	Began time.Time
	Title string
	Size  string // initial size of the first terminal, such as "80x24"
}

// OpenRecording reads a recording's header.
func OpenRecording(from io.Reader) (*Recording, error) {
	r := &Recording{lines: bufio.NewScanner(from)}
	r.lines.Buffer(nil, maxLine)

	var h castHeader
	if err := r.read(&h); err != nil {
		if errors.Is(err, io.EOF) {
			err = errors.New("nothing was recorded")
		}
		return nil, err
	}
	if h.Version != 2 {
		return nil, fmt.Errorf("recording: this release does not support version %d", h.Version)
	}

	r.Began = time.Unix(h.Timestamp, 0)
	r.Title = h.Title
	r.Size = size{Columns: h.Width, Rows: h.Height}.String()
	return r, nil
}

// read decodes the next line. The last line may be truncated if the host failed or lost its
// connection to the voters; earlier lines remain valid.
func (r *Recording) read(to any) error {
	if !r.lines.Scan() {
		if err := r.lines.Err(); err != nil {
			return fmt.Errorf("recording: line %d: %w", r.line+1, err)
		}
		return io.EOF
	}
	r.line++
	if err := json.Unmarshal(r.lines.Bytes(), to); err != nil {
		return fmt.Errorf("recording: line %d: %w", r.line, err)
	}
	return nil
}

// Next returns the next event, or io.EOF.
func (r *Recording) Next() (Event, error) {
	var fields [3]json.RawMessage
	var e Event
	var code string
	if err := r.read(&fields); err != nil {
		return e, err
	}
	for i, to := range []any{&e.At, &code, &e.Text} {
		if err := json.Unmarshal(fields[i], to); err != nil {
			return e, fmt.Errorf("recording: line %d: %w", r.line, err)
		}
	}

	name, number, numbered := strings.Cut(code, ".")
	e.Kind = kinds[name]
	if numbered {
		n, err := strconv.Atoi(number)
		if err != nil {
			return e, fmt.Errorf("recording: line %d: invalid channel %.20q", r.line, number)
		}
		e.Channel = n
	}

	switch e.Kind {
	case "":
		return e, fmt.Errorf("recording: line %d: this release does not support event type %.20q", r.line, code)
	case "stdin", "stdout", "stderr":
		b, err := base64.StdEncoding.DecodeString(e.Text)
		if err != nil {
			return e, fmt.Errorf("recording: line %d: %w", r.line, err)
		}
		e.Text = string(b)
	}
	return e, nil
}

// Player shows a recording in a terminal.
type Player struct {
	Speed    float64       // 2 is twice as fast; 0 plays without delays
	Pause    time.Duration // longest pause between events; 0 means no limit
	Terminal int           // the channel whose terminal is played; 0 is the first terminal
}

// Play plays a recording until it ends or ctx is done. It removes escape sequences that do
// more than draw. For a session without a terminal, it shows the commands' input and output.
func (p Player) Play(ctx context.Context, to io.Writer, r *Recording) error {
	screen := NewScreen(to, p.Terminal)
	defer screen.safe.close()

	var last float64
	for {
		e, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		if err := p.wait(ctx, e.At-last); err != nil {
			return err
		}
		last = e.At
		if err := screen.Show(e); err != nil {
			return err
		}
	}
}

// A Screen converts recorded events to terminal output, keeping only the escape sequences that
// draw on the screen.
type Screen struct {
	safe     safeScreen
	channel  int
	terminal bool
}

// NewScreen returns a screen for the terminal of a channel; 0 is the first terminal.
func NewScreen(to io.Writer, channel int) *Screen {
	return &Screen{safe: safeScreen{to: to}, channel: channel}
}

// Show writes what an event displays, if anything.
func (s *Screen) Show(e Event) error {
	switch {
	case e.Kind == "shown" && e.Channel == s.channel:
		s.terminal = true
		return s.safe.write(e.Text)
	case s.terminal: // other events would garble the terminal's screen
	case e.Kind == "note":
		return s.safe.annotate("[" + visible(e.Text) + "]\n")
	case e.Kind == "stdin":
		var lines strings.Builder
		for line := range strings.Lines(e.Text) {
			lines.WriteString("[stdin] " + visible(strings.TrimSuffix(line, "\n")) + "\n")
		}
		return s.safe.annotate(lines.String())
	case e.Kind == "stdout" || e.Kind == "stderr":
		return s.safe.write(e.Text)
	}
	return nil
}

// wait waits for the time between two events.
func (p Player) wait(ctx context.Context, seconds float64) error {
	if p.Speed <= 0 || !(seconds > 0) { // also catches NaN
		return ctx.Err()
	}
	d := time.Duration(min(seconds*float64(time.Second), math.MaxInt64/2))
	if p.Pause > 0 {
		d = min(d, p.Pause)
	}
	sleep.For(ctx, time.Duration(float64(d)/p.Speed))
	return ctx.Err()
}
