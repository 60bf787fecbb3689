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
// It recognizes three forms:
//
//	ESC [ 1;31 m       CSI: parameter or intermediate bytes, then a final byte
//	ESC ] 0;title BEL  OSC: any text, up to BEL or the next ESC
//	ESC ( B            all others: intermediate bytes, then a final byte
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
		if c == '\n' || c == '\r' {
			p.state = noEscape
			p.flush(len(p.line), emit)
			continue
		}

		next, isText := p.state.advance(c)
		p.state = next
		if !isText {
			continue
		}

		p.line = append(p.line, c)
		if len(p.line) >= maxTranscriptLine {
			p.flush(completeUTF8Len(p.line), emit) // a partial character starts the next line
		}
	}
}

// advance returns the state after c, and whether c is text rather than a part of an escape sequence.
func (s escapeState) advance(c byte) (next escapeState, isText bool) {
	const esc, bel = 0x1b, '\a'
	isIntermediate := c >= ' ' && c < '0'
	isParameter := c >= '0' && c < '@'
	isPrintable := c >= ' ' && c <= '~'

	switch {
	case c == esc:
		return afterEscape, false
	case c == bel:
		return noEscape, false
	case s == noEscape:
		return noEscape, true
	case s == afterOSC:
		return afterOSC, false
	case s == afterEscape && c == '[':
		return afterCSI, false
	case s == afterEscape && c == ']':
		return afterOSC, false
	case isIntermediate, s == afterCSI && isParameter: // the sequence continues
		return s, false
	case isPrintable: // the final byte
		return noEscape, false
	}
	return noEscape, true // any other byte aborts the sequence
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
