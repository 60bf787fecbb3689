package transcript

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"charm.land/cvt"
	"github.com/charmbracelet/x/ansi"
)

// A screen drives the emulator, which keeps the cells and the cursor. The emulator does not report
// wrapped lines or text that it is about to drop, so the screen looks at each character and sequence
// first, and saves the lines that would lose text (lines.go).
//
// The emulator gets only sequences that are built here, with bounded counts. It never gets a query,
// on which it would block. It gets no colors or character sets either, so text that they disguise
// stays readable.
type screen struct {
	t        *transcriber
	channel  int
	emulator *cvt.Emulator
	size

	lineAt  []*screenLine // for each row; the rows of a wrapped line share one, and an unused row has nil
	pending []*screenLine // the lines whose current text is not in the transcript, by their last change

	top, bottom int  // the first and last row that scroll
	atMargin    bool // the last column was just written, so the next character wraps
	inserting   bool // characters push the rest of the row to the right
	alternate   bool // a program such as vim has the screen
	lastPrinted string
}

func newScreen(t *transcriber, channel int, of size) *screen {
	s := &screen{t: t, channel: channel, emulator: cvt.NewEmulator(of.columns, of.rows), size: of}
	s.emulator.SetScrollbackSize(1) // the minimum; lines are saved before they scroll out
	t.spend(of.emulatorBytes() / bytesPerUnitOfWork)
	s.reset()
	return s
}

func (s *screen) send(text string) {
	_, _ = s.emulator.WriteString(text) // fails only after Close
}

func (s *screen) sendCount(n int, final byte) { s.send(fmt.Sprintf("%s%d%c", csi, n, final)) }

func (s *screen) cursor() (x, y int) {
	at := s.emulator.CursorPosition()
	return at.X, at.Y
}

// reset saves all lines, and starts with an empty screen.
func (s *screen) reset() {
	s.saveAll()
	s.t.spend(2 * s.cells())

	const fullReset, noAutoWrap = "\x1bc", csi + "?7l" // print wraps lines itself
	s.send(fullReset + noAutoWrap)
	s.lineAt = make([]*screenLine, s.rows)
	s.top, s.bottom = 0, s.rows-1
	s.atMargin, s.inserting = false, false
}

// resize keeps only the line that is being typed, and wraps it anew. A full-screen program redraws
// its screen anyway.
func (s *screen) resize(to size) {
	typed := ""
	if !s.alternate {
		typed = s.takeUnfinished()
	}
	s.saveAll()

	s.t.spend(2 * to.cells())
	s.emulator.Resize(to.columns, to.rows)
	s.size = to
	s.reset()
	for _, r := range typed {
		s.t.spend(costOfPrinting)
		s.print(string(r))
	}
}

// apply performs a character or an escape sequence.
func (s *screen) apply(token string) {
	switch token {
	case "\n", "\v", "\f", "\x1bD":
		s.finishLine()
		s.moveDown()
	case "\x1bE":
		s.finishLine()
		s.moveDown()
		s.send("\r")
	case "\x1bM":
		s.moveUp()
	case "\r", "\b", "\x1b8":
		s.atMargin = false
		s.send(token)
	case "\t", "\x1b7":
		s.send(token)
	case "\x1bc":
		s.noteClearing()
		s.reset()
	default:
		if strings.HasPrefix(token, csi) {
			s.applySequence(parseSequence(token))
		} else if token[0] >= ' ' {
			s.print(token)
		}
	}
}

func (s *screen) applySequence(seq sequence) {
	x, y := s.cursor()
	n := min(seq.number(0, 1), max(s.columns, s.rows))

	switch seq.final {
	case 'm', 'g': // colors and tab stops
		return
	case 'h', 'l':
		s.setModes(seq)
		return
	case 's':
		s.apply("\x1b7")
		return
	case 'b': // repeat; programs use it within a row
		for i := 0; i < n && s.lastPrinted != ""; i++ {
			s.t.spend(costOfPrinting)
			s.print(s.lastPrinted)
		}
		return
	case 'K':
		s.eraseInRow(seq.number(0, 0))
		return
	}

	s.atMargin = false
	switch seq.final {
	case 'A', 'B', 'C', 'D', 'E', 'F', 'G', '`', 'a', 'd', 'e':
		s.sendCount(n, seq.final)
	case 'I', 'Z': // by tab stops, one at a time
		s.t.spend(n)
		s.sendCount(n, seq.final)
	case 'H', 'f':
		s.send(ansi.CursorPosition(seq.number(1, 1), n))
	case 'u':
		s.apply("\x1b8")
	case 'r':
		s.setScrollingRows(n-1, min(seq.number(1, s.rows), s.rows)-1)

	case 'J':
		s.eraseInScreen(seq.number(0, 0))
	case 'X', 'P': // erase or delete characters
		s.beforeLosing(y, x, x+n)
		s.t.spend(s.columns)
		s.sendCount(n, seq.final)
		s.touch(s.lineOf(y)) // deleting a space changes the line too
	case '@':
		s.insertBlanks(n)

	case 'S':
		s.beforeScrollingUp(s.top, n)
		s.sendCount(n, 'S')
	case 'T':
		s.beforeScrollingDown(s.top, n)
		s.sendCount(n, 'T')
	case 'M': // delete rows
		s.beforeScrollingUp(y, n)
		s.sendCount(n, 'M')
	case 'L': // insert rows
		s.beforeScrollingDown(y, n)
		s.sendCount(n, 'L')
	}
}

func (s *screen) setModes(seq sequence) {
	on := seq.final == 'h'
	for _, mode := range seq.parameters {
		switch {
		case !seq.private && mode == "4":
			s.inserting = on
		case seq.private && slices.Contains([]string{"47", "1047", "1049"}, mode):
			s.setAlternate(on)
		}
	}
}

// setAlternate starts with an empty screen in both directions. The main screen need not come back,
// because its lines are in the transcript.
func (s *screen) setAlternate(on bool) {
	if on == s.alternate {
		return
	}
	s.alternate = on
	s.reset()

	if on {
		s.t.note(s.channel, "full screen begins")
	} else {
		s.t.note(s.channel, "full screen ends")
	}
}

func (s *screen) setScrollingRows(top, bottom int) {
	if top < bottom {
		s.top, s.bottom = top, bottom
		s.send(ansi.SetTopBottomMargins(top+1, bottom+1))
	}
}

// print writes a character at the cursor.
//
// The emulator drops characters without a width, and loses wide ones when a row shifts. So it gets
// only placeholders, whose cells are then filled in. The right half of a wide character is empty.
func (s *screen) print(character string) {
	width := 1
	if character[0] >= utf8.RuneSelf {
		width = ansi.StringWidth(character)
	}
	if width == 0 && s.combine(character) {
		return
	}
	s.lastPrinted = character

	if x, _ := s.cursor(); width > 1 && x == s.columns-1 && !s.atMargin {
		s.put("") // the character does not fit, and the gap is no space
	}
	s.put(character)
	if width > 1 {
		s.put("")
	}
}

// put fills the cell at the cursor, and advances.
func (s *screen) put(content string) {
	if s.atMargin {
		s.wrap()
	}
	if s.inserting {
		s.insertBlanks(1)
	}

	x, y := s.cursor()
	s.atMargin = x == s.columns-1
	line := s.lineOf(y)
	if s.emulator.CellAt(x, y).Content == content {
		s.send(csi + "C") // a redraw changes nothing
		return
	}

	if line.finished { // even an addition changes what a command means
		s.save(line, Erased)
	}
	s.beforeLosing(y, x, x+1)
	if x == 0 {
		s.overlapWithRowAbove(y)
	}
	s.send("?")
	s.emulator.CellAt(x, y).Content = content
	s.touch(line)
}

// combine adds a character without a width to the cell before the cursor, if there is room.
func (s *screen) combine(mark string) bool {
	x, y := s.cursor()
	if !s.atMargin {
		x--
	}
	if x < 0 {
		return false
	}

	cell := s.emulator.CellAt(x, y)
	if !isText(cell.Content) || len(cell.Content)+len(mark) > maxCellBytes {
		return false
	}
	cell.Content += mark
	cell.Style.Attrs = unsaved
	s.touch(s.lineOf(y))
	return true
}

// wrap continues the cursor's line in the next row.
func (s *screen) wrap() {
	_, y := s.cursor()
	line := s.lineOf(y)
	s.moveDown()
	s.send("\r")

	_, y = s.cursor()
	if other := s.lineAt[y]; other != line {
		s.save(other, Erased)
		s.lineAt[y] = line
	}
}

func (s *screen) moveDown() {
	if _, y := s.cursor(); y == s.bottom {
		s.beforeScrollingUp(s.top, 1)
	}
	s.atMargin = false
	s.send("\n")
}

func (s *screen) moveUp() {
	if _, y := s.cursor(); y == s.top {
		s.beforeScrollingDown(s.top, 1)
	}
	s.atMargin = false
	s.send("\x1bM")
}

func (s *screen) insertBlanks(n int) {
	x, y := s.cursor()
	s.beforeLosing(y, max(x, s.columns-n), s.columns)
	s.t.spend(s.columns)
	s.sendCount(n, '@')
	s.touch(s.lineOf(y))
}

// The parts of a row or screen that a sequence erases.
const (
	afterCursor = iota
	beforeCursor
	whole
)

func (s *screen) eraseInRow(part int) {
	x, y := s.cursor()
	switch {
	case part == afterCursor && !s.atMargin: // at the margin, the cursor is past the last character
		s.beforeErasing(y, x, s.columns)
	case part == beforeCursor:
		s.beforeErasing(y, 0, x+1)
	case part == whole:
		s.beforeErasing(y, 0, s.columns)
	default:
		return
	}
	s.t.spend(s.columns)
	s.sendCount(part, 'K')
}

func (s *screen) eraseInScreen(part int) {
	x, y := s.cursor()
	from, to := 0, s.rows // the rows that are erased completely

	switch {
	case part == whole, part == afterCursor && x == 0 && y == 0:
		s.noteClearing()
	case part == afterCursor:
		s.eraseInRow(part)
		from = y + 1
	case part == beforeCursor:
		to = y + 1 // the emulator erases all of the cursor's row
	default: // the scrollback
		return
	}

	for row := from; row < to; row++ {
		s.save(s.lineAt[row], Erased)
	}
	clear(s.lineAt[from:to])
	s.t.spend((to - from) * s.columns)
	s.sendCount(part, 'J')
}

// noteClearing saves all lines as they are, and marks the place where they left the screen.
func (s *screen) noteClearing() {
	s.saveAll()
	if slices.ContainsFunc(s.lineAt, func(line *screenLine) bool { return line != nil }) {
		s.t.note(s.channel, "screen cleared")
	}
}
