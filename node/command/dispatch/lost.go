package dispatch

// A host reports a result from its journal, so a host that loses its journal never reports. To
// notice that before the command expires, the leader occasionally queries each target that is in
// progress. A host journals a command before it confirms it. If it no longer knows the command, no
// result will come, and the leader ends the invocation as Interrupted. Silence proves nothing.
//
// The leader must not deliver the command again instead: a host that was reverted to a snapshot has
// a valid journal without the command, and would run it a second time.

import (
	"context"
	"time"

	"fleet/node/fleet"
)

// queryInterval is the time between queries to a target that is in progress.
const queryInterval = 10 * time.Minute

// queryIntervalOf is shorter if the queries also serve to find offline hosts.
func queryIntervalOf(c *fleet.Command) time.Duration {
	if c.OnOffline == fleet.AbandonOffline {
		return probeInterval
	}
	return queryInterval
}

const reasonLost = "the host accepted the command but lost its record of it, so the result is unknown; the command may have run"

// reportsLost reports whether a host answered a query by saying that it does not know the command.
func (d *Dispatcher) reportsLost(node fleet.NodeID, o outcome) bool {
	if o.kind != orderQuery || fleet.KindOf(o.err) != fleet.NotFound {
		return false
	}

	// A host that is being upgraded from an old release may not know queries at all.
	agent, known := d.agentOf(node)
	return !known || !agent.Capabilities.TooOld()
}

// recordLost queues the end of an invocation that its host no longer knows. A result that is
// committed first stands.
func (d *Dispatcher) recordLost(ctx context.Context, c *fleet.Command, index uint32) error {
	return d.coll.add(ctx, item{
		command: c.ID,
		attempt: c.Attempt,
		row:     fleet.Invocation{Index: index, State: fleet.Interrupted, Code: -1, Reason: reasonLost},
		urgent:  c.Staged(), // commit failures before more targets start
	})
}
