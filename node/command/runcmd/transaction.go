package runcmd

// Some steps, such as a patch installation, damage the host if they are left half done. Their plugins
// implement Transactional. The agent waits for such a step instead of killing it, and after a crash
// runs it again to complete the change.

import (
	"context"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/trust/ticket"
)

// awaitTransactions waits until the processes of a command may be killed. It returns false
// if ctx ends first.
func (r *Runner) awaitTransactions(ctx context.Context, command fleet.CommandID) bool {
	for _, plugin := range r.cfg.Plugins {
		p, ok := plugin.(Transactional)
		if !ok {
			continue
		}
		for p.Busy(command) {
			if !sleep.For(ctx, retryDelay) {
				return false
			}
		}
	}
	return true
}

// mayFinishTransaction reports whether an interrupted command may rerun after its start deadline, to
// finish a transaction. That is allowed while the voters still wait for its result, and so
// still reserve its concurrency slot. The command must have a single step, because other steps
// would rerun too.
func (r *Runner) mayFinishTransaction(e *journal.Entry, t *ticket.Ticket, j *job, now time.Time) bool {
	if !j.doc.Idempotent || len(j.steps) != 1 {
		return false
	}

	// NotAfter is the last moment at which any host may start, and Expires is when the voters stop
	// waiting for that host. This host gets as long, counted from its own start deadline.
	timeToFinish := t.Expires - t.NotAfter
	resultDeadline := latestStart(e, t) + timeToFinish
	if now.UnixNano() > resultDeadline {
		return false
	}

	p, ok := r.cfg.Plugins[j.steps[0].Action].(Transactional)
	return ok && p.Unfinished(e.Command)
}
