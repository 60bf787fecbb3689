package patchrun

import (
	"slices"
	"time"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/protocol/patchwire"
	"fleet/raftfsm/state"
)

// maxContinued is how long a client can add commands that share the start of their run.
const maxContinued = 24 * time.Hour

// StartStamp returns the stamp at which the run of an operator's command began for one of its hosts.
//
// Snapshot labels are resolved at that time, and a role can be limited to a label. So a role holder
// shares the start of an earlier command only for work that it announced. Otherwise they could name
// their own run to get a snapshot that has since lost its label.
func StartStamp(v state.View, c *fleet.Command, host fleet.NodeID) int64 {
	first := FirstCommand(v, c)
	if first.ID == c.ID || time.Duration(c.Created-first.Created) > maxContinued {
		return c.Created
	}

	if sender, err := originalSender(v, c); err == nil && !sender.Limited() {
		return first.Created
	}

	announced := slices.Contains(patchwire.OthersOf(first, engine.Parameter).Later, host)
	if !announced || reachedEarlier(v, first, c, host) {
		return c.Created
	}
	return first.Created
}

// reachedEarlier reports whether a command of the run that starts with first targeted host before c did.
func reachedEarlier(v state.View, first, c *fleet.Command, host fleet.NodeID) bool {
	for _, earlier := range v.Commands(0, c.ID) {
		if earlier.Created < first.Created {
			break // the commands are sorted, newest first
		}

		inRun := earlier.ID == first.ID || patchwire.PositionOf(earlier).Run == first.ID
		if inRun && earlier.Operator == first.Operator && slices.Contains(earlier.Targets, host) {
			return true
		}
	}
	return false
}
