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
// A patch run can consist of several commands, such as one for the canaries and one for the rest.
// A snapshot label such as "prod" is resolved at the run's start, so all hosts get the same packages
// even if the label moves in between.
//
// The client states which run a command continues. An operator whose role is limited to a label
// could abuse that: by naming an earlier run, they would get a snapshot that has since lost the
// label. Their command therefore shares the run's start only for a host that the first command
// announced, and only once for each host. Otherwise its own creation time applies.
func StartStamp(v state.View, c *fleet.Command, host fleet.NodeID) int64 {
	first := FirstCommand(v, c)
	if first.ID == c.ID || time.Duration(c.Created-first.Created) > maxContinued {
		return c.Created
	}

	// A sender who cannot be determined counts as limited.
	if sender, err := originalSender(v, c); err == nil && !sender.Limited() {
		return first.Created
	}

	laterHosts := patchwire.OthersOf(first, engine.Parameter).Later
	announced := slices.Contains(laterHosts, host)
	if !announced || reachedEarlier(v, first, c, host) {
		return c.Created
	}
	return first.Created
}

// reachedEarlier reports whether a command of the run that starts with first targeted host before c did.
func reachedEarlier(v state.View, first, c *fleet.Command, host fleet.NodeID) bool {
	const noLimit = 0
	for _, earlier := range v.Commands(noLimit, c.ID) {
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
