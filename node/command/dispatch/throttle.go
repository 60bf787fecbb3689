package dispatch

// Each iteration (step) of a delivery loop visits the state (row) of every active target. With thousands
// of targets, a step for each response would keep the leader busy, so this file adds a pause between steps.
//
// A staged command is rate-controlled: its hosts accept it, and then wait for an order to start,
// called a release.

import (
	"context"
	"time"

	"fleet/node/command/relay"
	"fleet/node/fleet"
)

// throttle pauses between the steps of a large command, so that one step handles many changes. It
// handles outcomes meanwhile and reports whether there were any. It returns early once half of
// the direct delivery slots have been freed.
func (l *deliveryLoop) throttle(ctx context.Context, c *fleet.Command) (handled bool) {
	pause := l.stepPause(c)
	if pause == 0 {
		return false
	}
	over := time.After(pause)

	busyBefore := l.busy
	for busyBefore-l.busy < maxPerCommand/2 {
		select {
		case o := <-l.outcomes:
			l.handleOutcome(ctx, c, o)
			handled = true
		case <-over:
			return handled
		case <-ctx.Done():
			return false
		}
	}
	return handled
}

const (
	pausePerActiveRow = 25 * time.Microsecond
	pausePerHeldBack  = 50 * time.Microsecond
	pausePerBusySlot  = 200 * time.Microsecond
	maxReleasePause   = 200 * time.Millisecond
)

// stepPause returns how long throttle pauses. That grows with the number of rows that a step visits.
func (l *deliveryLoop) stepPause(c *fleet.Command) time.Duration {
	if len(c.Targets) <= relay.Crowd {
		return 0
	}

	forRows := time.Duration(l.rows.countActive()) * pausePerActiveRow
	if !c.Staged() {
		return forRows
	}

	// A pause delays the next releases, so it is much shorter for a command that runs on few hosts at
	// a time. If many run, it lets their successors share a log entry and a signature.
	forSlots := min(time.Duration(c.Held())*pausePerBusySlot, maxReleasePause)
	forHeldBack := time.Duration(l.heldBack) * pausePerHeldBack
	return max(forRows/10, forSlots, forHeldBack)
}
