package kit

import (
	"bytes"
	"io"
	"unicode/utf8"

	"fleet/node/operator"
	"fleet/node/operator/doctor"
)

var Escape, escapeWith = operator.Escape, operator.EscapeExcept

// EscapeCell is escape for text that must stay on its line.
func EscapeCell(s string) string {
	return escapeWith(s, func(rune) bool { return false })
}

// keyForms are secrets that people mistake for names: a value in the place of a file is
// in the error that there is no such file. The last form is base64 of JSON, a token, an age key or PEM.
var keyForms = OnFirstUse(`(?s)fleet1_[\w-]+|AGE-SECRET-KEY-[\w-]+|-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(-----END [A-Z ]*-----|$)|\\?"key\\?"\s*:\s*\\?"[^"]*"` +
	`|\b(eyJ|ewo|ZmxlZXQx|QUdFLV|IyB|LS0tLS)[\w+/=\r\n\\-]{40,}`)

// WithoutSecrets is text for people who read the logs of others.
func WithoutSecrets(s string) string { return keyForms().ReplaceAllString(s, doctor.Redacted) }

// EscapeJSON escapes inside a JSON text, whose meaning stays the same: after
// encoding/json only characters of two bytes and more are left to escape, and
// they stand in strings.
func EscapeJSON(s string) string {
	return escapeWith(s, func(r rune) bool { return r < 0x80 || r > 0xffff })
}

// EscapeWriter escapes a stream. A character may be split between two writes.
type EscapeWriter struct {
	W    io.Writer
	rest []byte // beginning of a character
}

func (e *EscapeWriter) Write(b []byte) (int, error) {
	all := append(e.rest, b...)
	whole := len(all)
	for i := 1; i < utf8.UTFMax && i <= len(all); i++ {
		if start := len(all) - i; utf8.RuneStart(all[start]) {
			if !utf8.FullRune(all[start:]) {
				whole = start
			}
			break
		}
	}
	e.rest = append([]byte(nil), all[whole:]...)
	if _, err := io.WriteString(e.W, Escape(string(all[:whole]))); err != nil {
		return 0, err
	}
	return len(b), nil
}

// flush writes what is left of a character that never came whole.
func (e *EscapeWriter) flush() error {
	_, err := io.WriteString(e.W, Escape(string(e.rest)))
	e.rest = nil
	return err
}

// lineWriter writes each line of a stream after the name of its host, so that
// no host can write a line that looks like another's.
type lineWriter struct {
	w      io.Writer
	before string
	inLine bool
	esc    *EscapeWriter // nil: as it is
}

func NewLineWriter(w io.Writer, before string, escaped bool) *lineWriter {
	l := &lineWriter{w: w, before: before}
	if escaped {
		l.esc = &EscapeWriter{W: plainLines{l}}
	}
	return l
}

func (l *lineWriter) Write(b []byte) (int, error) {
	if l.esc != nil {
		return l.esc.Write(b)
	}
	return plainLines{l}.Write(b)
}

// flush ends a line that has no end.
func (l *lineWriter) flush() error {
	if l.esc != nil {
		if err := l.esc.flush(); err != nil {
			return err
		}
	}
	if !l.inLine {
		return nil
	}
	l.inLine = false
	_, err := io.WriteString(l.w, "\n")
	return err
}

// plainLines is a lineWriter behind its escaping.
type plainLines struct{ l *lineWriter }

func (p plainLines) Write(b []byte) (int, error) {
	var out []byte
	for line := range bytes.Lines(b) {
		if !p.l.inLine {
			out = append(out, p.l.before...)
		}
		out = append(out, line...)
		p.l.inLine = line[len(line)-1] != '\n'
	}
	if _, err := p.l.w.Write(out); err != nil {
		return 0, err
	}
	return len(b), nil
}
