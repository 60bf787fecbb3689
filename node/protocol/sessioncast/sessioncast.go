// Package sessioncast is the format of session recordings: an asciicast, cut into chunks that are
// encrypted for the auditors. Hosts write it, voters store the chunks, and clients read it.
package sessioncast

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
)

// A recording is an asciicast v2 file, so asciinema players show the session's first terminal.
// Other data uses custom event codes, which players ignore:
//
//	o, r           output and resizes of the first terminal
//	m              an audit event, as passed to session.Config.Event; players show a marker
//	terminal.N     output of an additional terminal, on channel N
//	resize.N       a resize of that terminal
//	stdin.N        base64: the start of the input of channel N, without a terminal
//	stdout.N       base64: the start of its stdout
//	stderr.N       base64: the start of its stderr
//
// Keystrokes in a terminal are not recorded: echoed input appears in the output, and the rest
// may be passwords.
const (
	CodeShown  = "o"
	CodeResize = "r"
	CodeMark   = "m"
)

// MaxStreamBytes is how much of each stream is recorded for a channel without a terminal.
const MaxStreamBytes = 1 << 20

// Header is the first line of an asciicast.
type Header struct {
	Version   int               `json:"version"`
	Width     uint32            `json:"width"`
	Height    uint32            `json:"height"`
	Timestamp int64             `json:"timestamp"`
	Title     string            `json:"title,omitempty"`
	Env       map[string]string `json:"env,omitempty"`
}

// maxLine limits a line of a recording. It fits MaxStreamBytes in base64, or one terminal read
// with every byte escaped.
const maxLine = 2 << 20

// Event is an entry in a recording.
type Event struct {
	At      float64 `json:"at"`                // seconds since the recording started
	Kind    string  `json:"kind"`              // shown, resize, note, stdin, stdout or stderr
	Channel int     `json:"channel,omitempty"` // 0 for the first terminal and for notes
	Text    string  `json:"text"`
}

// kinds maps event codes to Event.Kind.
var kinds = map[string]string{
	CodeShown: "shown", CodeResize: "resize", CodeMark: "note", "terminal": "shown", "resize": "resize",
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

	var h Header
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
	r.Size = fmt.Sprintf("%dx%d", h.Width, h.Height)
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
