package transcript

// This file decides when a line of a screen enters the transcript. That is as late as possible, so
// that it has its final text: when it is about to lose text that the transcript lacks, when it
// scrolls out, or at the end. The lines that changed before it go first, which keeps times in order.

import (
	"slices"
	"strings"

	"fleet/node/fleet"
)

// A screenLine is a line of a screen, which may wrap over several rows.
type screenLine struct {
	at       fleet.Instant // of the last change
	pending  bool          // it is in screen.pending
	finished bool          // a line feed ended it while it was pending

	scrolledOut []byte // the text of its rows that have left the screen
	overlap     string // see entry
}

// A cell's attributes say whether its character is in the transcript. The emulator gets no colors, so
// they are free, and they move with the cell. Without them, each character that overwrites a line
// would add a version of it.
const (
	unsaved = 0 // as the emulator writes it
	saved   = 1
)

func isText(content string) bool { return content != " " && content != "" }

func (s *screen) lineOf(row int) *screenLine {
	if s.lineAt[row] == nil {
		s.lineAt[row] = &screenLine{}
	}
	return s.lineAt[row]
}

// continues reports whether the line of a row goes on in the next one.
func (s *screen) continues(row int) bool {
	return s.lineAt[row] != nil && row+1 < s.rows && s.lineAt[row+1] == s.lineAt[row]
}

// touch notes that a line has changed.
func (s *screen) touch(line *screenLine) {
	line.at = s.t.now
	switch {
	case !line.pending:
		line.pending = true
		s.pending = append(s.pending, line)
	case s.pending[len(s.pending)-1] != line:
		moveToEnd(s.pending, slices.Index(s.pending, line))
	}
}

// finishLine handles a line feed. A command gets the time at which it was entered.
func (s *screen) finishLine() {
	_, y := s.cursor()
	if line := s.lineAt[y]; line != nil && line.pending && !s.continues(y) {
		line.finished = true
		s.touch(line)
	}
}

// beforeLosing must be called before some cells of a row are overwritten or removed.
func (s *screen) beforeLosing(row, from, to int) {
	line := s.lineAt[row]
	if line == nil {
		return
	}

	hasText, hasUnsaved := false, false
	for x := from; x < min(to, s.columns); x++ {
		if cell := s.emulator.CellAt(x, row); isText(cell.Content) {
			hasText = true
			hasUnsaved = hasUnsaved || cell.Style.Attrs == unsaved
		}
	}
	if !hasText {
		return
	}

	// Even if each of its characters is in some version, a finished line must appear as it was.
	if hasUnsaved || line.finished {
		s.save(line, Erased)
	}
	s.touch(line)
}

// beforeErasing is like beforeLosing. A row whose end is erased no longer wraps, so the rows after it
// become a line of their own.
func (s *screen) beforeErasing(row, from, to int) {
	s.beforeLosing(row, from, to)
	if to < s.columns || !s.continues(row) {
		return
	}

	line, rest := s.lineAt[row], &screenLine{}
	for y := row + 1; y < s.rows && s.lineAt[y] == line; y++ {
		s.lineAt[y] = rest
	}
	s.touch(rest)
}

// beforeScrollingUp must be called before n rows are removed at from, and those below move up.
func (s *screen) beforeScrollingUp(from, n int) {
	if from < s.top || from > s.bottom {
		return
	}
	n = min(n, s.bottom+1-from)
	s.t.spend(n*s.columns + s.rows)

	for y := from; y < from+n; y++ {
		line := s.lineAt[y]
		isFirstRow := y == 0 || s.lineAt[y-1] != line
		if isFirstRow && s.continues(y) && line.pending {
			s.keepScrolledOut(line, y)
		} else {
			s.save(line, Screen)
		}
		s.lineAt[y] = nil
	}

	scrolling := s.lineAt[from : s.bottom+1]
	copy(scrolling, scrolling[n:])
	clear(scrolling[len(scrolling)-n:])
}

// beforeScrollingDown must be called before n rows are inserted at from, and those below move down.
func (s *screen) beforeScrollingDown(from, n int) {
	if from < s.top || from > s.bottom {
		return
	}
	n = min(n, s.bottom+1-from)
	s.t.spend(n*s.columns + s.rows)

	scrolling := s.lineAt[from : s.bottom+1]
	for _, line := range scrolling[len(scrolling)-n:] {
		s.save(line, Screen)
	}
	copy(scrolling[n:], scrolling)
	clear(scrolling[:n])
}

// keepScrolledOut keeps the first row of a wrapped line until the rest of the line is saved.
func (s *screen) keepScrolledOut(line *screenLine, row int) {
	if len(line.scrolledOut) >= maxLineBytes {
		s.saveOlderThan(line)
		piece := string(line.scrolledOut)
		s.emit(line, Screen, piece)
		line.scrolledOut, line.overlap = nil, overlapOf(piece)
	}
	line.scrolledOut = s.saveRow(line.scrolledOut, row)
}

// overlapWithRowAbove lets a search match across two rows if the upper one is full. tmux sometimes wraps
// a line by moving the cursor, which looks just like the rows of a table, so these are not joined.
func (s *screen) overlapWithRowAbove(row int) {
	if row == 0 || s.continues(row-1) {
		return
	}
	contentAbove := func(x int) string { return s.emulator.CellAt(x, row-1).Content }
	if !isText(contentAbove(s.columns-1)) && !isText(contentAbove(s.columns-2)) {
		return
	}

	s.t.spend(s.columns)
	var above strings.Builder
	for x := range s.columns {
		above.WriteString(contentAbove(x))
	}
	s.lineAt[row].overlap = overlapOf(above.String())
}

// takeUnfinished returns the text of the cursor's line if that is still being written, and leaves it
// to the caller to put it on the screen again.
func (s *screen) takeUnfinished() string {
	x, y := s.cursor()
	line := s.lineAt[y]
	if line == nil || !line.pending || line.finished || len(line.scrolledOut) > 0 {
		return ""
	}

	s.saveOlderThan(line)
	s.pending = slices.Delete(s.pending, 0, 1)
	text := s.saveText(line)

	// Keep the spaces before the cursor, such as that of a prompt.
	for ; x > 0 && s.emulator.CellAt(x-1, y).Content == " "; x-- {
		text += " "
	}
	return text
}

// save emits a line if it has changed. The line may be nil.
func (s *screen) save(line *screenLine, kind string) {
	if line == nil || !line.pending {
		return
	}
	s.saveOlderThan(line)
	s.pending = slices.Delete(s.pending, 0, 1)

	// Spinners, and the mark that zsh prints before each prompt, are not worth a line.
	if text := s.saveText(line); kind != Erased || hasLetterOrDigit(text) {
		s.emit(line, kind, text)
	}
	*line = screenLine{}
}

func (s *screen) saveOlderThan(line *screenLine) {
	for s.pending[0] != line {
		s.save(s.pending[0], Screen)
	}
}

func (s *screen) saveAll() {
	if len(s.pending) > 0 {
		s.save(s.pending[len(s.pending)-1], Screen)
	}
}

// saveFinished saves all lines except one that is still being written.
func (s *screen) saveFinished() {
	_, y := s.cursor()
	if line := s.lineAt[y]; line != nil && line.pending && !line.finished {
		s.saveOlderThan(line)
	} else {
		s.saveAll()
	}
}

// saveText returns the text of a line, and marks its cells as saved.
func (s *screen) saveText(line *screenLine) string {
	text := line.scrolledOut
	for y, other := range s.lineAt {
		if other == line {
			text = s.saveRow(text, y)
		}
	}
	return strings.TrimRight(string(text), " ")
}

// saveRow appends the text of a row, and marks its cells as saved.
func (s *screen) saveRow(text []byte, row int) []byte {
	s.t.spend(s.columns)
	for x := range s.columns {
		cell := s.emulator.CellAt(x, row)
		text = append(text, cell.Content...)
		if isText(cell.Content) {
			cell.Style.Attrs = saved
		}
	}
	return text
}

func (s *screen) emit(line *screenLine, kind, text string) {
	s.t.spend(len(text) * costOfOutput)
	s.t.add(entry{
		Line:     Line{At: line.at, Kind: kind, Channel: s.channel, Text: text},
		of:       line,
		finished: line.finished,
		overlap:  line.overlap,
	})
}
