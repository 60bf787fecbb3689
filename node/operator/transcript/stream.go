package transcript

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"fleet/node/fleet"
)

// A stream splits output that is not emulated into lines.
type stream struct {
	t       *transcriber
	kind    string
	channel int

	line    []byte // so far
	at      fleet.Instant
	overlap string // see entry
}

func (s *stream) write(text string) {
	for part := range strings.Lines(text) {
		part, ended := strings.CutSuffix(part, "\n")
		s.line = append(s.line, part...)
		s.at = s.t.now

		if len(s.line) > maxLineBytes {
			s.split()
		}
		if ended {
			s.endLine()
		}
	}
}

// split emits a long line in pieces, except for the last one.
func (s *stream) split() {
	rest := s.line
	for len(rest) > maxLineBytes {
		n := maxLineBytes
		for n > maxLineBytes-utf8.UTFMax && !utf8.RuneStart(rest[n]) {
			n--
		}

		piece := string(rest[:n])
		s.emit(piece)
		s.overlap = overlapOf(piece)
		rest = rest[n:]
	}
	s.line = bytes.Clone(rest) // an idle stream must not keep a whole event
}

func (s *stream) endLine() {
	s.emit(strings.TrimSuffix(string(s.line), "\r"))
	s.overlap = ""
	s.line = nil
}

func (s *stream) emit(text string) {
	s.t.add(entry{Line: Line{At: s.at, Kind: s.kind, Channel: s.channel, Text: text}, overlap: s.overlap})
}
