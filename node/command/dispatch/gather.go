package dispatch

// A log entry costs every voter a disk write and a copy of a shard, however few rows it has. So the
// rows of a large command wait for each other. The more targets are about to report, the longer they
// wait, which keeps the number of entries for each target the same in any fleet.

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
	if !c.Staged() {
		return c.Unfinished()
	}

	// Under rate control, waiting also delays the next targets, so it has to save many entries.
	expected := c.Held()
	if reported == fleet.Staged {
		expected = c.Count(fleet.Pending)
	}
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
