package runcmd

// Steps of Transactional plugins are not killed, and are completed after a crash.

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
	resultDeadline := latestStart(e, t) + t.Expires - t.NotAfter
	if !j.doc.Idempotent || len(j.steps) != 1 || now.UnixNano() > resultDeadline {
		return false
	}
	p, ok := r.cfg.Plugins[j.steps[0].Action].(Transactional)
	return ok && p.Unfinished(e.Command)
}
