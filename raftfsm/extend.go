package raftfsm

// The delivery deadline keeps a host that was offline from starting a command late. If fleet itself
// is late, the leader can extend the deadline for the hosts that were online (node/command/dispatch).
//
// The log does not show which hosts those are, so the other voters cannot check the leader's reason.
// They enforce a limit instead, which follows from signed data alone. A stolen leader can therefore
// start a command as late as extendWithin after it was sent, but no later. With rate control, an
// extension does not move the start deadline, and that is the limit.

import (
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	// extendStep is the time that is left for delivery directly after an extension.
	extendStep = time.Minute

	// extendWithin limits the extensions of a command without rate control, counted from when it was
	// sent. A delivery timeout of this length already leaves room for fleet's delays.
	extendWithin = 5 * time.Minute
)

var errExtendLevel = fleet.Errorf(fleet.Conflict, "the entry requires feature level %d", entry.Level7)

// ExtendedDeadline returns the delivery deadline that an extension at the given stamp sets. It
// returns false if the deadline of c cannot be extended then.
func ExtendedDeadline(v state.View, c *fleet.Command, stamp int64) (deadline int64, ok bool) {
	if !ToleratesDelay(v, c) || c.Count(fleet.Pending) == 0 {
		return 0, false
	}

	deadline = min(stamp+int64(extendStep), extensionLimit(v, c))
	if deadline <= max(stamp, c.ReachBy()) {
		return 0, false
	}
	return deadline, true
}

// ToleratesDelay reports whether the targets of c may get more time to start if fleet is late.
func ToleratesDelay(v state.View, c *fleet.Command) bool {
	if v.Features() < extendedDeadlinesLevel || c.Urgent() {
		return false
	}
	if v.PredatesRestore(c.Created) {
		return false // the restore may have lost its cancellation
	}
	if c.Execution == "" {
		return true
	}

	// Stopping a run does not always cancel its pending targets; see cancelledStates.
	run := v.Execution(c.Execution)
	if run == nil || !run.Open() || run.Halted {
		return false
	}
	return !v.StepStopped(run.ID, run.Step(c.ID))
}

// extensionLimit returns the latest delivery deadline that an extension can give c.
func extensionLimit(v state.View, c *fleet.Command) int64 {
	limit := c.Created + int64(extendWithin)
	if c.Staged() {
		// Its hosts wait for their turn, so a late delivery starts none later than it could anyway.
		limit = c.NotAfter
	}
	if run := v.Execution(c.Execution); run != nil {
		cutoff := run.Step(c.ID).NotAfter
		limit = min(limit, cutoff)
	}
	return limit
}

// extendDelivery moves the delivery deadline of c, which must not be a stored row.
func extendDelivery(c *fleet.Command, deadline int64) {
	c.ExtendedTo = deadline

	// Without rate control, this is also the start deadline. A host that starts late keeps its full
	// time to finish.
	if !c.Staged() {
		c.Expires += deadline - c.NotAfter
		c.NotAfter = deadline
	}
}

// restoreExtension applies a snapshot's Command.ExtendedTo to c, the row as it was created.
func (r *restorer) restoreExtension(c *fleet.Command, deadline int64) error {
	if deadline == 0 {
		return nil
	}
	if c.Urgent() || deadline <= c.ReachBy() || deadline > extensionLimit(r.step.View, c) {
		return fmt.Errorf("command %s has an invalid extension of its delivery deadline", c.ID)
	}
	extendDelivery(c, deadline)
	return nil
}
