package runcmd

import (
	"context"
	"slices"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/trust/ticket"
)

// This file decides whether a dequeued command starts, resumes or ends; complete.go then runs it.
//
// A command can outlive the agent process, for example during an upgrade or a reboot that it
// requested. "An earlier agent" and "the next agent" are the processes before and after this one.
// So a dequeued command may have started already (Entry.Starts > 0). It is then resumed from its
// saved progress if possible. Otherwise its leftover processes are killed, and it either starts over
// or ends as Interrupted. Returning without a result leaves the command to the next agent.
//
// Many functions take two contexts. ctx ends when the agent stops. running also ends when the
// command is canceled, after which ctx is still needed to clean up and journal the result.

// retryDelay is how long a worker waits before checking again for fleet time or for disk space
// for the journal.
const retryDelay = 500 * time.Millisecond

// lookupRetryDelay is how long a worker waits before asking an unreachable user directory again.
const lookupRetryDelay = 5 * time.Second

// execute runs one accepted command to completion, or leaves it unfinished if ctx is done
// first. running is derived from ctx and is also canceled when the command is canceled.
func (r *Runner) execute(ctx, running context.Context, k journal.Key) {
	e, ok := r.cfg.Journal.Lookup(k)
	if !ok || e.Finished != nil {
		return
	}
	if by := r.startBy(k); by != 0 { // the voters' order to start a staged command has its own deadline
		e.StartBy = by
	}

	j, detached, err := r.loadJobWithRetry(running, &e)
	if detached {
		return // the next agent tries again
	}
	if err != nil {
		r.finishUnloadable(ctx, &e, err)
		return
	}
	if e.Starts > 0 && e.Cancel == nil {
		if handled := r.continueStarted(ctx, running, &e, j); handled {
			return
		}
	}

	interruption := r.cleanUpEarlierStart(ctx, &e)
	r.startOrFinish(ctx, running, &e, j, interruption)
}

// loadJobWithRetry retries loadJob while the directory service that has the command's user is
// unreachable. It returns the last error once the command is canceled or cannot wait any longer, and
// keeps e.Cancel current. detached reports that the agent stopped first.
func (r *Runner) loadJobWithRetry(running context.Context, e *journal.Entry) (_ *job, detached bool, _ error) {
	for {
		j, err := r.loadJob(e)
		directoryUnreachable := fleet.KindOf(err) == fleet.Unavailable
		if !directoryUnreachable || !r.canWait(e) {
			return j, false, err
		}

		stopped := !sleep.For(running, lookupRetryDelay)
		e.Cancel = r.cancelOf(e.Key)
		if e.Cancel != nil || commandCancelled(running) {
			return nil, false, err
		}
		if stopped {
			return nil, true, nil
		}
	}
}

// canWait reports whether a command could still start or resume later.
func (r *Runner) canWait(e *journal.Entry) bool {
	t, err := ticket.ParseUnverified(e.Ticket)
	if err != nil || e.Cancel != nil {
		return false
	}

	deadline := latestStart(e, t)
	if e.Starts > 0 {
		// A started command can resume only if it saved its state: for a reboot, between steps, or
		// while it waited for other work.
		savedState := []string{restartName(e.Key), r.progressDirName(e.Key), yieldingName(e.Key)}
		if !slices.ContainsFunc(savedState, r.exists) {
			return false // its leftover processes must be killed now
		}
		deadline = t.Expires
	}

	now, known := r.cfg.Clock.FleetTime()
	return !known || now.UnixNano() <= deadline
}

// finishUnloadable ends a command for which loadJob failed. The command parsed when it was
// accepted, but this release may parse it differently, or its user may no longer be found.
func (r *Runner) finishUnloadable(ctx context.Context, e *journal.Entry, cause error) {
	interruption := r.cleanUpEarlierStart(ctx, e)

	o := Outcome{State: fleet.Undeliverable, Code: noExitCode, Reason: cause.Error()}
	switch {
	case e.Cancel != nil:
		o = cancelledOutcome(interruption)
	case e.Starts > 0:
		o = Outcome{State: fleet.Interrupted, Code: noExitCode, Reason: interruption}
	}
	r.finish(ctx, e, o, nil)
}

// continueStarted continues a command that an earlier agent started. It returns false if that is
// impossible, and the caller must treat the command as interrupted or canceled.
func (r *Runner) continueStarted(ctx, running context.Context, e *journal.Entry, j *job) (handled bool) {
	if r.hasOnlyYielded(e.Key) { // it was still waiting for other work, so no step has run
		r.run(ctx, running, e, j, nil)
		return true
	}

	past, ok := r.loadProgress(e.Key)
	if !ok {
		return false
	}
	if past.Again != nil { // a step requested a reboot
		resumable, stopped := r.resume(running, e.Key, past, j.ticket.Expires)
		switch {
		case stopped && commandCancelled(running):
			// The agent keeps running, so the caller must give the canceled command a result.
			e.Cancel = r.cancelOf(e.Key)
			return false
		case stopped:
			return true // the agent is stopping, and the next one resumes the command
		case !resumable:
			return false
		}
	}

	r.cfg.Logger.Info("resuming command started by the previous agent process", "command", e.Command, "steps", len(past.Steps))
	r.run(ctx, running, e, j, past)
	return true
}

// startOrFinish runs a command from its first step as soon as it may start, or records why it never
// will. interruption describes how an earlier start ended, if there was one.
func (r *Runner) startOrFinish(ctx, running context.Context, e *journal.Entry, j *job, interruption string) {
	// Unless the command was canceled by then, cleanUpEarlierStart killed only the interrupted step.
	// A cancellation that arrives later must also kill what the other steps left running.
	sparedProcesses := e.Starts > 0 && e.Cancel == nil

	for {
		now, known := r.cfg.Clock.FleetTime()
		next := chooseCourse(e, j.ticket, j.mayStartOver(), now, known)
		if next == courseInterrupt && r.mayFinishTransaction(e, j.ticket, j, now) {
			next = courseRun // a half-done transaction is completed by running it again
		}

		switch next {
		case courseCancelled:
			if sparedProcesses {
				const cancelled = true
				interruption = r.killLeftovers(ctx, e, cancelled)
			}
			r.finish(ctx, e, cancelledOutcome(interruption), nil)
			return
		case courseLate:
			reason := missedDeadlineReason(latestStart(e, j.ticket), now)
			r.finish(ctx, e, Outcome{State: fleet.DeliveryTimedOut, Code: noExitCode, Reason: reason}, nil)
			return
		case courseInterrupt:
			r.finish(ctx, e, Outcome{State: fleet.Interrupted, Code: noExitCode, Reason: interruption}, nil)
			return
		case courseRun:
			err := r.journalStart(e)
			if err == nil {
				r.run(ctx, running, e, j, nil)
				return
			}
			if r.stopIfJournalFailed(err) {
				return
			}
			r.cfg.Logger.Warn("failed to start command", "command", e.Command, "err", err)
		}

		if retry := r.waitToRetryStart(ctx, running, e, interruption); !retry {
			return
		}
	}
}

// waitToRetryStart pauses a command that is waiting for fleet time, its ticket's NotBefore or disk
// space, and refreshes e.Cancel. It returns false if the agent is stopping, or if it has finished
// the command because the host is leaving the fleet.
func (r *Runner) waitToRetryStart(ctx, running context.Context, e *journal.Entry, interruption string) (retry bool) {
	stopped := !sleep.For(running, retryDelay)
	e.Cancel = r.cancelOf(e.Key)
	if !stopped || e.Cancel != nil {
		return true // the next attempt also handles a signed cancellation
	}

	if commandCancelled(running) { // without a signed Cancel, so the host is leaving the fleet
		r.finish(ctx, e, cancelledOutcome(interruption), nil)
	}
	return false
}

// journalStart records that a command starts now. The start must be durable before anything runs,
// or a crash could run the command twice.
func (r *Runner) journalStart(e *journal.Entry) error {
	started := r.cfg.Now().UnixNano()
	if err := r.cfg.Journal.Start(e.Key, started, e.StartBy); err != nil {
		return err
	}
	e.Started = started
	r.notifyStarted(e.Key)
	return nil
}

// loadJob parses an accepted command from its journal entry.
func (r *Runner) loadJob(e *journal.Entry) (*job, error) {
	t, err := ticket.ParseUnverified(e.Ticket)
	if err != nil {
		return nil, err
	}
	return r.prepare(e.Document, e.Parameters, t)
}
