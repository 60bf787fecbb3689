package sessions

// A player's terminal repeats a sequence as often as its count says, so a few bytes can block a
// browser for minutes. A replay is cut when its estimated work, in cells, reaches a limit.

import (
	"strconv"
	"strings"

	"fleet/node/lib/lazyregexp"
)

const (
	maxReplayWork = 1_000_000_000 // a few seconds in a browser

	workPerRow       = 1000 // to insert or remove it, whatever its width
	workPerCharacter = 20
)

// costlySequences matches the sequences of filtered output that take more than a row's work, with
// their first parameter and their final byte. ESC c resets the terminal.
var costlySequences = lazyregexp.New(`\x1b(?:\[(\??\d*)[\d;:]*([LMSTbIZJh])|c)`)

// replayWork estimates the work to draw a frame on a terminal with a number of cells.
func replayWork(frame Frame, cells int) (work int64) {
	if frame.Columns > 0 {
		return int64(cells)
	}

	for _, match := range costlySequences.FindAllStringSubmatch(frame.Text, -1) {
		parameter, final := match[1], match[2]
		count, _ := strconv.ParseInt(parameter, 10, 64) // 0 if there is none

		switch final {
		case "L", "M", "S", "T":
			work += max(count, 1) * workPerRow
		case "b", "I", "Z":
			work += count * workPerCharacter
		case "h":
			if strings.Contains(match[0], "47") || strings.Contains(match[0], "1049") { // the alternate screen
				work += int64(cells)
			}
		default: // erases the screen
			work += int64(cells)
		}
	}
	return work
}
