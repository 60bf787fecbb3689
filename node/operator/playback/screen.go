package playback

import (
	"io"
	"strconv"
	"strings"
)

// safeScreen filters recorded terminal output, which is untrusted input. It passes only text,
// cursor movement, colors and erasing. It drops terminal queries, whose replies would be typed
// into the viewer's shell, and sequences that set the title, write the clipboard, print or
// enable the mouse.
type safeScreen struct {
	to    io.Writer
	state screenState
	seq   strings.Builder // the escape sequence being parsed
	used  bool            // something was shown, so there is something to restore
}

type screenState int

const (
	inText      screenState = iota
	inEscape                // after ESC
	inSequence              // after ESC [
	inCharset               // after ESC ( or the like
	inString                // inside a control string, which is dropped
	inStringEsc             // after ESC inside a control string
)

// maxSequence limits the length of a sequence's parameters; longer sequences are dropped.
const maxSequence = 64

// ResetTerminal undoes what a truncated recording may have changed: colors, character set,
// scroll region, cursor and alternate screen.
const ResetTerminal = "\x0f\x1b(B\x1b[0m\x1b[4l\x1b[?5l\x1b[?6l\x1b[?7h\x1b[?25h\x1b[?47l\x1b7\x1b[r\x1b8\n"

func (s *safeScreen) write(text string) error {
	var out strings.Builder
	for _, r := range text {
		s.next(&out, r)
	}
	s.used = s.used || out.Len() > 0
	_, err := io.WriteString(s.to, out.String())
	return err
}

// annotate writes a message from the player, which stays visible even if the recorded output
// stopped inside an escape sequence.
func (s *safeScreen) annotate(text string) error {
	s.state = inText
	return s.write(text)
}

// visible replaces control characters and invalid UTF-8 with escapes such as \x1b.
func visible(text string) string {
	quoted := strconv.QuoteToGraphic(text)
	return keepPrintable.Replace(quoted[1 : len(quoted)-1])
}

var keepPrintable = strings.NewReplacer(`\\`, `\`, `\"`, `"`, `\t`, "\t")

func (s *safeScreen) close() {
	if s.used {
		_, _ = io.WriteString(s.to, ResetTerminal) // the viewer may have left
	}
}

func (s *safeScreen) next(out *strings.Builder, r rune) {
	if r == 0x18 || r == 0x1a { // CAN and SUB abort any sequence
		s.state = inText
		return
	}

	switch s.state {
	case inText:
		switch {
		case r == 0x1b:
			s.state = inEscape
		case r >= 0x20 && r < 0x7f, r >= 0xa0, strings.ContainsRune("\b\t\n\v\f\r\x0e\x0f", r):
			out.WriteRune(r)
		}

	case inEscape:
		s.state = inText
		switch {
		case r == '[':
			s.seq.Reset()
			s.state = inSequence
		case strings.ContainsRune("()*+", r):
			s.seq.Reset()
			s.seq.WriteRune(r)
			s.state = inCharset
		case strings.ContainsRune("]PX^_k", r): // OSC, DCS, SOS, PM, APC, or a title for GNU screen
			s.state = inString
		case strings.ContainsRune("78DEHMc", r): // cursor movement, tab stops and reset
			out.WriteString("\x1b" + string(r))
		case r == 0x1b:
			s.state = inEscape
		case r >= 0x20 && r < 0x30: // an intermediate byte, so one more follows
			s.state = inCharset
			s.seq.Reset()
		}

	case inCharset:
		s.state = inText
		if s.seq.Len() > 0 && strings.ContainsRune("0AB", r) {
			out.WriteString("\x1b" + s.seq.String() + string(r))
		}

	case inSequence:
		switch {
		case r == 0x1b:
			s.state = inEscape
		case r >= 0x20 && r < 0x40: // a parameter or intermediate byte
			if s.seq.Len() <= maxSequence {
				s.seq.WriteRune(r)
			}
		case r >= 0x40 && r < 0x7f: // the final byte
			s.state = inText
			if onlyDraws(s.seq.String(), r) {
				out.WriteString("\x1b[" + s.seq.String() + string(r))
			}
		}

	case inString:
		switch r {
		case 0x1b:
			s.state = inStringEsc
		case 0x07, 0x9c: // BEL and ST
			s.state = inText
		}

	case inStringEsc:
		s.state = inString
		if r == '\\' {
			s.state = inText
		}
	}
}

// modes lists the terminal modes that affect only the display: cursor, margins and alternate screen.
var modes = map[string]bool{
	"4": true, "?5": true, "?6": true, "?7": true, "?12": true, "?25": true, "?47": true, "?1047": true, "?1048": true, "?1049": true,
	"?2026": true,
}

// onlyDraws reports whether a CSI sequence affects only the display.
func onlyDraws(parameters string, final rune) bool {
	digits := 0
	for _, r := range parameters {
		digits++
		if r < '0' || r > '9' {
			digits = 0
		}
		if digits > 5 || r < 0x30 { // a huge count could hang the terminal; intermediate bytes change the meaning
			return false
		}
	}
	if len(parameters) > maxSequence {
		return false
	}

	switch {
	case final == 'h' || final == 'l': // set or reset modes
		private := strings.HasPrefix(parameters, "?")
		for one := range strings.SplitSeq(strings.TrimPrefix(parameters, "?"), ";") {
			if private {
				one = "?" + one
			}
			if !modes[one] {
				return false
			}
		}
		return true
	case strings.HasPrefix(parameters, "?"):
		return final == 'J' || final == 'K' // selective erase
	case strings.ContainsAny(parameters, "<=>?"):
		return false
	}
	return strings.ContainsRune("@ABCDEFGHIJKLMPSTXZ`abdefgmrsu", final)
}
