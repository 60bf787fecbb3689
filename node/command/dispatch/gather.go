package dispatch

// The leader commits the state of each target of a command, called its row, to the Raft log. A log
// entry costs every voter a disk write and a copy of a whole block of rows, however few it changes.
// So for a large command, the leader delays a row in order to commit it together with others. The
// delay grows with the number of targets that are about to report, so larger fleets get larger batches.

import (
	"time"

	"fleet/node/fleet"
)

// A row waits gatherEach for each target that is about to report, within these bounds.
const (
	gatherEach  = 200 * time.Microsecond
	gatherLeast = 50 * time.Millisecond
	gatherMost  = 500 * time.Millisecond
)

// expectedRows returns how many targets of c are about to report the same kind of state as one that
// just did, including that one. It returns 0 if they are too few to wait for.
func expectedRows(c *fleet.Command, reported fleet.InvocationState) int {
	if len(c.Targets) <= MaxDirect {
		return 0
	}
	rateControlled := c.Staged()
	if !rateControlled {
		return c.Unfinished() // all targets run at once
	}

	// Under rate control, all targets first confirm that they have the command (fleet.Staged), and
	// then run it a few at a time.
	var expected int
	if reported == fleet.Staged {
		expected = c.Count(fleet.Pending) // the targets that have yet to confirm
	} else {
		expected = c.Held() // the targets whose turn it is
	}

	// A delayed row also delays the next targets, which is worthwhile only if it saves many entries.
	if expected <= MaxDirect {
		return 0
	}
	return expected
}

// gatherTime returns how long a row waits for the expected ones.
func gatherTime(expected int) time.Duration {
	if expected == 0 {
		return 0
	}
	return min(max(time.Duration(expected)*gatherEach, gatherLeast), gatherMost)
}
