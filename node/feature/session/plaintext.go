package session

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxTranscriptLine is the limit of a transcript line in bytes, both before and after escaping.
const maxTranscriptLine = 1024

// A plainText splits terminal output into lines and removes escape sequences.
type plainText struct {
	line  []byte
	state escapeState
}

type escapeState uint8

const (
	noEscape    escapeState = iota
	afterEscape             // after ESC
	afterCSI                // after ESC [
	afterOSC                // after ESC ], such as a window title
)

// write calls emit for each line that b completes. A line break also ends an escape
// sequence, so an unterminated one cannot hide later lines.
func (p *plainText) write(b []byte, emit func(line string)) {
	for _, c := range b {
		switch {
		case c == '\n' || c == '\r':
			p.state = noEscape
			p.flush(len(p.line), emit)
		case c == 0x1b: // ESC
			p.state = afterEscape
		case c == '\a':
			p.state = noEscape
		case p.state == afterOSC: // the string is dropped
		case p.state == afterEscape && c == '[':
			p.state = afterCSI
		case p.state == afterEscape && c == ']':
			p.state = afterOSC
		case p.state == afterEscape && c >= ' ' && c < '0': // an intermediate byte
		case p.state == afterCSI && c >= ' ' && c < '@': // a parameter or intermediate byte
		case p.state != noEscape && c >= ' ' && c <= '~': // the final byte
			p.state = noEscape
		default:
			p.state = noEscape
			p.line = append(p.line, c)
			if len(p.line) >= maxTranscriptLine {
				p.flush(completeUTF8Len(p.line), emit)
			}
		}
	}
}

// flush emits the first n bytes of the line.
func (p *plainText) flush(n int, emit func(line string)) {
	escapeLines(string(p.line[:n]), emit)
	p.line = append(p.line[:0], p.line[n:]...)
}

// escapeLines emits text in pieces of at most maxTranscriptLine bytes that contain only tabs and printable characters.
func escapeLines(text string, emit func(line string)) {
	var line strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		char := text[:size]
		text = text[size:]

		invalid := r == utf8.RuneError && size == 1
		printable := r == '\t' || unicode.IsPrint(r)
		if invalid || !printable {
			char = strings.Trim(strconv.Quote(char), `"`)
		}

		if line.Len()+len(char) > maxTranscriptLine {
			emit(line.String())
			line.Reset()
		}
		line.WriteString(char)
	}
	if line.Len() > 0 {
		emit(line.String())
	}
}
