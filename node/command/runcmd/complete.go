package runcmd

// This file runs a started command and writes its result to the journal. A command that gets no
// result is left to the next agent, the process that follows this one after a restart. Of the two
// contexts, ctx ends when the agent stops. running also ends when the command is canceled, after
// which ctx is still needed to clean up and record the result.

import (
	"context"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
)

// run runs a started command, resuming from past if it is not nil, and journals the result.
func (r *Runner) run(ctx, running context.Context, e *journal.Entry, j *job, past *progress) {
	// Only the command of an association's rollout has an observer, which can decide to skip it.
	observer := r.observerOf(running, e.Key, j)
	if observer != nil && observer.Skip.Reason != "" {
		r.finish(ctx, e, observer.Skip, &Detail{})
		r.removeDirs(e.Key)
		return
	}

	result := r.runDocument(ctx, running, e, j, past, observer)
	if result.detached {
		r.cfg.Logger.Info("leaving command running for the next agent process", "command", e.Command)
		return
	}

	whole := result.whole
	r.notifyObserver(observer, result.steps, whole)

	if whole.State == fleet.Cancelled || whole.State == fleet.Interrupted {
		resumed := past != nil
		r.killMissedProcesses(ctx, running, e.Key, resumed)
	}

	if whole.State == fleet.Interrupted && r.cancelOf(e.Key) != nil {
		// The agent was stopped at the same time. The journaled cancellation wins, as it would after a crash.
		whole.State = fleet.Cancelled
		whole.Reason = "cancelled; " + whole.Reason
	}
	if whole.State == fleet.Interrupted && j.mayStartOver() && running.Err() != nil {
		// The agent is stopping, and the document is safe to repeat, so the next agent starts it over.
		r.cfg.Logger.Info("command will be run again", "command", e.Command)
		return
	}

	r.finish(ctx, e, whole, &Detail{Steps: result.steps})

	// An unfinished command needs its directories after an agent restart.
	if current, ok := r.cfg.Journal.Lookup(e.Key); !ok || current.Finished != nil {
		r.removeDirs(e.Key)
	}
}

// finish journals a command's result and hands it to the reporter. If the disk is full, it
// retries until ctx is done.
func (r *Runner) finish(ctx context.Context, e *journal.Entry, o Outcome, d *Detail) {
	f := journal.Finished{At: r.cfg.Now().UnixNano()}
	if d != nil {
		f.Detail = d.Encode()
		f.Blobs = d.Blobs()
		if _, err := r.cfg.Blobs.Cache(f.Detail); err != nil {
			r.cfg.Logger.Warn("failed to cache result details", "command", e.Command, "err", err)
		}
	}
	f.Result = r.sign(e.Key, e.Index, o, f.Detail, e.Started, time.Unix(0, f.At))

	for {
		err := r.cfg.Journal.Finish(e.Key, f)
		if err == nil {
			break
		}
		if r.stopIfJournalFailed(err) {
			return
		}
		r.cfg.Logger.Warn("failed to write result to journal", "command", e.Command, "err", err)
		if r.cfg.Reserve != nil {
			r.cfg.Reserve.FreeForCommand()
		}
		if !sleep.For(ctx, retryDelay) {
			return
		}
	}

	took := time.Duration(0)
	if e.Started != 0 {
		took = time.Duration(f.At - e.Started)
	}
	r.cfg.Logger.Info("command finished", "command", e.Command, "state", o.State.Details(), "code", o.Code, "dur", took,
		"reason", truncateText(o.Reason, maxReason))
	r.queueReport(e.Key)
}
