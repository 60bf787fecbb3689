package transcript

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"fleet/node/operator/playback"
	"fleet/node/protocol/sessioncast"
)

// A terminal splits the output of one channel into characters and escape sequences, and passes them
// to its screen.
type terminal struct {
	t       *transcriber
	channel int
	size    size // as recorded

	// The filter of the replay leaves only text and complete sequences that draw.
	filter   *playback.Screen
	filtered strings.Builder

	screen *screen // nil before the first output, and after the budget has run out
	plain  stream  // takes the text after the budget has run out
}

// bytes returns the memory that the terminal's emulator needs.
func (term *terminal) bytes() int {
	if term.t.notEmulated && term.screen == nil {
		return 0
	}
	return term.size.limited().emulatorBytes()
}

func (term *terminal) resize(text string) {
	recorded := parseSize(text)
	if recorded == term.size {
		return
	}
	term.size = recorded
	term.t.closeIdleTerminals()
	term.checkBudget()

	limited := recorded.limited()
	if term.screen != nil {
		term.screen.resize(limited)
	}
	if limited != recorded {
		term.t.note(term.channel, fmt.Sprintf("the terminal's size of %dx%d is reduced to %dx%d",
			recorded.columns, recorded.rows, limited.columns, limited.rows))
	}
}

func (term *terminal) write(output string) {
	_ = term.filter.Show(sessioncast.Event{Kind: "shown", Text: output}) // a strings.Builder does not fail
	rest := term.filtered.String()
	term.filtered.Reset()

	if term.screen == nil && !term.t.notEmulated {
		term.screen = newScreen(term.t, term.channel, term.size.limited())
	}
	for rest != "" && term.t.err == nil {
		token := rest[:tokenLength(rest)]
		rest = rest[len(token):]
		term.t.budget += budgetPerByte * int64(len(token))
		term.checkBudget()

		if term.screen != nil {
			term.screen.apply(token)
		} else {
			term.writePlain(token)
		}
	}
}

// checkBudget ends emulation for good once the budget has run out. The transcript goes on, or else a
// user could end it at will.
func (term *terminal) checkBudget() {
	if term.t.budget < 0 {
		term.t.notEmulated = true
	}
	if term.t.notEmulated && term.screen != nil {
		term.screen.saveAll()
		term.screen = nil
		term.t.note(term.channel, "too much drawing: from here on, cursor movement is ignored")
	}
}

func (term *terminal) writePlain(token string) {
	switch token[0] {
	case escape:
	case '\r':
		term.plain.endLine()
	default:
		term.plain.write(token)
	}
}

func (term *terminal) settle() {
	if term.screen != nil {
		term.screen.saveFinished()
	}
}

func (term *terminal) close() {
	if term.screen != nil {
		term.screen.saveAll()
	}
	term.plain.endLine()
}

const (
	escape = 0x1b
	csi    = "\x1b[" // starts a sequence with parameters and a final byte
)

// tokenLength returns the length of the first character or escape sequence of filtered output.
func tokenLength(text string) int {
	switch {
	case text[0] != escape:
		_, n := utf8.DecodeRuneInString(text)
		return n
	case text[1] == '[':
		isFinal := func(r rune) bool { return r >= '@' }
		return len(csi) + strings.IndexFunc(text[len(csi):], isFinal) + 1
	case strings.IndexByte("()*+", text[1]) >= 0: // selects a character set
		return 3
	}
	return 2
}

// A sequence is a parsed CSI sequence.
type sequence struct {
	final      byte
	private    bool // the parameters start with "?"
	parameters []string
}

func parseSequence(token string) sequence {
	parameters, private := strings.CutPrefix(token[len(csi):len(token)-1], "?")
	return sequence{final: token[len(token)-1], private: private, parameters: strings.Split(parameters, ";")}
}

// number returns a parameter, or fallback if it is missing or zero.
func (s sequence) number(index, fallback int) int {
	if index >= len(s.parameters) {
		return fallback
	}
	if n, err := strconv.Atoi(s.parameters[index]); err == nil && n > 0 {
		return n
	}
	return fallback
}
