package transcript

import (
	"slices"
	"strconv"
	"strings"

	"fleet/node/operator/playback"
)

// Limits of memory.
const (
	// A larger terminal is emulated at this size, because the emulator allocates every cell.
	maxColumns, maxRows = 1000, 500
	maxCells            = 64_000

	// An emulator has a buffer for its parser, and two screens with 112 bytes for each cell.
	bytesPerEmulator, bytesPerCell = 4 << 20, 2 * 112

	// A session can open any number of channels. Beyond these limits, the one that has been idle for
	// longest is closed. If it is used again, it starts anew.
	maxEmulatorBytes = 64 << 20
	maxChannels      = 64

	maxCellBytes = 32       // of a character with its combining marks; further marks get the next cell
	maxLineBytes = 16 << 10 // a line is split when more than this is off the screen
)

// Limits of work, which is counted in cells. Two bytes can erase a whole screen, so the size of a
// recording alone is no limit. Ordinary output earns more than it needs, even if its lines are
// short and its terminal is wide.
const (
	initialBudget = 50_000_000
	budgetPerByte = 400

	costOfOutput   = 50 // for each byte of a line, so that a transcript is not much larger than its recording
	costOfPrinting = 50 // for a character that the recording does not spell out

	bytesPerUnitOfWork = 8 // when an emulator is allocated
)

// maxSeconds limits the start and the duration of a recording, so that any time can be formatted.
const maxSeconds = 1 << 33

// A size is the size of a terminal.
type size struct{ columns, rows int }

var defaultSize = size{80, 24}

func (s size) cells() int { return s.columns * s.rows }

func (s size) emulatorBytes() int { return bytesPerEmulator + bytesPerCell*s.cells() }

// parseSize reads a size such as "80x24". A client without a terminal of its own reports zeros.
func parseSize(text string) size {
	read := func(number string, fallback int) int {
		if n, err := strconv.Atoi(number); err == nil && n > 1 {
			return n
		}
		return fallback
	}
	columns, rows, _ := strings.Cut(text, "x")
	return size{read(columns, defaultSize.columns), read(rows, defaultSize.rows)}
}

// limited keeps as many columns as it can, because line editing depends on them.
func (s size) limited() size {
	columns := min(s.columns, maxColumns)
	return size{columns, min(s.rows, maxRows, maxCells/columns)}
}

// spend takes work from the budget.
func (t *transcriber) spend(cells int) { t.budget -= int64(cells) }

// terminal returns the terminal of a channel, and makes it the most recently used one.
func (t *transcriber) terminal(channel int) *terminal {
	i := slices.IndexFunc(t.terminals, func(term *terminal) bool { return term.channel == channel })
	if i >= 0 && i == len(t.terminals)-1 {
		return t.terminals[i]
	}
	t.settle()

	if i >= 0 {
		return moveToEnd(t.terminals, i)
	}
	term := &terminal{t: t, channel: channel, size: defaultSize, plain: stream{t: t, kind: Screen, channel: channel}}
	term.filter = playback.NewScreen(&term.filtered, 0)
	t.terminals = append(t.terminals, term)
	t.closeIdleTerminals()
	return term
}

// closeIdleTerminals closes terminals until the rest fit the limits.
func (t *transcriber) closeIdleTerminals() {
	bytes := 0
	for _, term := range t.terminals {
		bytes += term.bytes()
	}

	for bytes > maxEmulatorBytes || len(t.terminals) > maxChannels {
		bytes -= t.terminals[0].bytes()
		t.terminals[0].close()
		t.terminals = slices.Delete(t.terminals, 0, 1)
	}
}

// stream returns a stream of a channel, and makes it the most recently used one.
func (t *transcriber) stream(kind string, channel int) *stream {
	i := slices.IndexFunc(t.streams, func(s *stream) bool { return s.kind == kind && s.channel == channel })
	if i >= 0 {
		return moveToEnd(t.streams, i)
	}

	if len(t.streams) == maxChannels {
		t.streams[0].endLine()
		t.streams = slices.Delete(t.streams, 0, 1)
	}
	s := &stream{t: t, kind: kind, channel: channel}
	t.streams = append(t.streams, s)
	return s
}

// moveToEnd moves an element to the end of a list, and returns it.
func moveToEnd[T any](list []T, i int) T {
	moved := list[i]
	copy(list[i:], list[i+1:])
	list[len(list)-1] = moved
	return moved
}
