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
//
// It is a state machine, because a sequence can span several writes. Most sequences have the "CSI"
// form of ECMA-48: ESC [, parameters, and a final byte that selects the function. For example,
// "ESC [ 1;31 m" selects bold red and passes, while "ESC [ 6 n" asks for the cursor's position and
// is dropped.
type safeScreen struct {
	to    io.Writer
	state screenState
	seq   strings.Builder // the escape sequence being parsed
	used  bool            // something was shown, so there is something to restore
}

type screenState int

const (
	inText     screenState = iota
	inEscape               // after ESC
	inSequence             // after ESC [
	inCharset              // after ESC ( or the like
	inString               // inside a control string, which is dropped
)

// Control characters that start or end a sequence.
const (
	bell             = 0x07
	cancelChar       = 0x18
	substitute       = 0x1a
	escape           = 0x1b
	stringTerminator = 0x9c
)

// Sequences that exceed these limits are dropped.
const (
	maxSequence = 64 // length of all parameters
	maxDigits   = 5  // of one number, because a huge count could hang the terminal
)

// ResetTerminal undoes what a truncated recording may have changed: colors, character set,
// scroll region, cursor and alternate screen.
const ResetTerminal = "\x0f\x1b(B\x1b[0m\x1b[4l\x1b[?5l\x1b[?6l\x1b[?7h\x1b[?25h\x1b[?47l\x1b7\x1b[r\x1b8\n"

func (s *safeScreen) write(text string) error {
	var out strings.Builder
	for _, r := range text {
		s.filterRune(&out, r)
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

// escapeControls replaces control characters and invalid UTF-8 with escapes such as \x1b.
func escapeControls(text string) string {
	quoted := strconv.QuoteToGraphic(text)
	return keepPrintable.Replace(quoted[1 : len(quoted)-1])
}

// keepPrintable undoes the escapes that strconv adds for harmless characters.
var keepPrintable = strings.NewReplacer(`\\`, `\`, `\"`, `"`, `\t`, "\t")

func (s *safeScreen) close() {
	if s.used {
		_, _ = io.WriteString(s.to, ResetTerminal) // the viewer may have left
	}
}

// isText reports whether r is printable, moves the cursor, or switches the character set (SO, SI).
func isText(r rune) bool {
	printableASCII := r >= ' ' && r <= '~'
	aboveControls := r >= 0xa0
	return printableASCII || aboveControls || strings.ContainsRune("\b\t\n\v\f\r\x0e\x0f", r)
}

// filterRune advances the state machine by one character, and writes to out whatever may pass.
func (s *safeScreen) filterRune(out *strings.Builder, r rune) {
	if r == cancelChar || r == substitute { // these abort any sequence
		s.state = inText
		return
	}

	switch s.state {
	case inText:
		switch {
		case r == escape:
			s.state = inEscape
		case isText(r):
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
		case r == escape:
			s.state = inEscape
		case r >= 0x20 && r < 0x30: // an intermediate byte; with seq empty, inCharset drops the byte that follows
			s.state = inCharset
			s.seq.Reset()
		}

	case inCharset:
		s.state = inText
		if s.seq.Len() > 0 && strings.ContainsRune("0AB", r) { // line drawing, British or ASCII
			out.WriteString("\x1b" + s.seq.String() + string(r))
		}

	case inSequence:
		switch {
		case r == escape:
			s.state = inEscape
		case r >= 0x20 && r < 0x40: // a parameter or intermediate byte
			if s.seq.Len() <= maxSequence { // keep one byte too many, so that onlyDraws rejects it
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
		case escape: // terminals end the string at any sequence, not only at the proper ESC \
			s.state = inEscape
		case bell, stringTerminator:
			s.state = inText
		case '\n': // a string that never ends must not hide the rest of the session
			s.state = inText
			out.WriteRune(r)
		}
	}
}

// modes lists the terminal modes that affect only the display: cursor, margins and alternate screen.
var modes = map[string]bool{
	"4":     true, // insert instead of overwriting
	"?5":    true, // reverse video
	"?6":    true, // positions are relative to the margins
	"?7":    true, // wrap long lines
	"?12":   true, // blinking cursor
	"?25":   true, // visible cursor
	"?47":   true, // alternate screen
	"?1047": true, // alternate screen, cleared on exit
	"?1048": true, // save the cursor
	"?1049": true, // save the cursor and use the alternate screen
	"?2026": true, // synchronized output
}

// drawingFinals are the final bytes of the CSI sequences that move the cursor, scroll, insert,
// repeat or erase text, or change colors, margins or tab stops.
const drawingFinals = "@ABCDEFGHIJKLMPSTXZ`abdefgmrsu"

// onlyDraws reports whether a CSI sequence affects only the display.
func onlyDraws(parameters string, final rune) bool {
	if !plainParameters(parameters) {
		return false
	}

	switch {
	case final == 'h' || final == 'l': // set or reset modes
		return onlyDisplayModes(parameters)
	case strings.HasPrefix(parameters, "?"):
		return final == 'J' || final == 'K' // selective erase
	case strings.ContainsAny(parameters, "<=>?"): // other vendor extensions
		return false
	}
	return strings.ContainsRune(drawingFinals, final)
}

// plainParameters reports whether parameters are within the limits, and have no intermediate bytes,
// which would change the meaning of the final byte.
func plainParameters(parameters string) bool {
	digits := 0 // of the current number
	for _, r := range parameters {
		switch {
		case r < '0': // an intermediate byte
			return false
		case r <= '9':
			digits++
		default: // a separator or prefix
			digits = 0
		}
		if digits > maxDigits {
			return false
		}
	}
	return len(parameters) <= maxSequence
}

// onlyDisplayModes reports whether every mode of a list is in modes. A leading ? applies to the
// whole list, so "?7;25" means "?7" and "?25".
func onlyDisplayModes(parameters string) bool {
	list, private := strings.CutPrefix(parameters, "?")
	for mode := range strings.SplitSeq(list, ";") {
		if private {
			mode = "?" + mode
		}
		if !modes[mode] {
			return false
		}
	}
	return true
}
