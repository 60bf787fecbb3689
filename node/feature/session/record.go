package session

// A recording is an asciicast v2 file: a line of JSON as its header, and then a line for each event,
// with the seconds since the start, an event code and the data:
//
//	{"version":2,"width":80,"height":24,"timestamp":1700000000}
//	[0.251000,"o","$ "]
//
// The format has room for only one terminal, but an SSH session can have many channels. The first
// terminal gets the standard codes, so that any player shows it. Other streams get codes with their
// channel's number, such as "terminal.2" or "stdout.3", which players ignore.

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"fleet/node/protocol/sessioncast"
)

// recorder writes a session's recording. It records nothing if w is nil.
type recorder struct {
	title      string
	transcript *Transcript

	mu          sync.Mutex // guards all below, and the order of lines
	w           io.Writer
	began       time.Time // when the header was written; zero until then
	hasTerminal bool      // a terminal already has the standard event codes
	err         error     // the first error from w
}

// write records an event, and blocks until the writer accepts it.
func (r *recorder) write(code, data string) error {
	if code == sessioncast.CodeMark {
		r.transcript.writeEvent(data)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.writeLocked(code, data)
}

func (r *recorder) writeLocked(code, data string) error {
	if r.w == nil {
		return nil
	}
	if r.began.IsZero() {
		r.writeHeaderLocked(sessioncast.Header{Width: 80, Height: 24})
	}
	at := json.RawMessage(strconv.FormatFloat(time.Since(r.began).Seconds(), 'f', 6, 64))
	r.writeLineLocked([]any{at, code, data})
	return r.err
}

func (r *recorder) writeHeaderLocked(h sessioncast.Header) {
	r.began = time.Now()
	h.Version = 2
	h.Timestamp = r.began.Unix()
	h.Title = r.title
	r.writeLineLocked(h)
}

func (r *recorder) writeLineLocked(v any) {
	if r.err != nil {
		return
	}

	var line bytes.Buffer
	e := json.NewEncoder(&line)
	e.SetEscapeHTML(false)
	r.err = e.Encode(v)
	if r.err == nil {
		_, r.err = r.w.Write(line.Bytes())
	}
}

// startTerminal starts recording a terminal, and returns the codes of its output and resize events.
func (r *recorder) startTerminal(channel int, term string, s size) (outputCode, resizeCode string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	outputCode, resizeCode = sessioncast.CodeShown, sessioncast.CodeResize
	if r.hasTerminal {
		outputCode = fmt.Sprintf("terminal.%d", channel)
		resizeCode = fmt.Sprintf("resize.%d", channel)
	}
	r.hasTerminal = true

	// The size goes into the header, unless that has been written already.
	if r.w != nil && r.began.IsZero() {
		r.writeHeaderLocked(sessioncast.Header{Width: s.Columns, Height: s.Rows, Env: map[string]string{"TERM": term}})
		return outputCode, resizeCode, r.err
	}
	return outputCode, resizeCode, r.writeLocked(resizeCode, s.String())
}

// stream records one direction of a channel.
type stream struct {
	r    *recorder
	code string
	text bool // terminal output, which is recorded in full as text

	seen int    // bytes of a binary stream so far, including the whole write that exceeded the limit
	part []byte // an incomplete UTF-8 sequence, which the next write completes
}

func (s *stream) write(b []byte) error {
	if s.text {
		return s.writeText(b)
	}
	return s.writeBinary(b)
}

// writeText records terminal output.
func (s *stream) writeText(b []byte) error {
	s.transcribe(b)

	// JSON would replace a character that is split between two events.
	if s.part != nil {
		b = append(s.part, b...)
		s.part = nil
	}
	if n := completeUTF8Len(b); n < len(b) {
		s.part = bytes.Clone(b[n:])
		b = b[:n]
	}

	if len(b) == 0 {
		return nil
	}
	return s.r.write(s.code, string(b))
}

// writeBinary records the first sessioncast.MaxStreamBytes of a stream, in base64. The write that
// exceeds the limit adds a marker. It also makes room negative, so that there is only one marker.
func (s *stream) writeBinary(b []byte) error {
	room := sessioncast.MaxStreamBytes - s.seen
	if room < 0 || len(b) == 0 {
		return nil
	}

	s.seen += len(b)
	fitting := b[:min(len(b), room)]
	s.transcribe(fitting)
	if err := s.r.write(s.code, base64.StdEncoding.EncodeToString(fitting)); err != nil {
		return err
	}

	if len(b) > room {
		name, _, _ := strings.Cut(s.code, ".")
		return s.r.write(sessioncast.CodeMark, "only the first MiB of "+name+" is recorded")
	}
	return nil
}

// transcribe copies output to the session's transcript in syslog. It omits stdin, because syslog is
// not encrypted, and input may be typed or secret.
func (s *stream) transcribe(b []byte) {
	switch {
	case s.code == sessioncast.CodeShown:
		s.r.transcript.writeOutput("terminal", b)
	case !strings.HasPrefix(s.code, "stdin."):
		s.r.transcript.writeOutput(s.code, b)
	}
}

// completeUTF8Len returns the length of b without a trailing incomplete UTF-8 sequence.
func completeUTF8Len(b []byte) int {
	for i := 1; i < utf8.UTFMax && i <= len(b); i++ {
		if start := len(b) - i; utf8.RuneStart(b[start]) {
			if !utf8.FullRune(b[start:]) {
				return start
			}
			break
		}
	}
	return len(b)
}
