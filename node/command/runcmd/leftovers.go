package runcmd

// The processes of a command can outlive the agent that started them. This file kills such leftover
// processes if the command is canceled or cannot be resumed. It finds them in the journal, which
// records each process before it runs (Entry.Spawned).
//
// The context ctx ends when the agent stops. running also ends when the command is canceled.

import (
	"context"
	"fmt"

	"fleet/node/command/journal"
	"fleet/node/system/process"
)

// cleanUpEarlierStart removes the processes and files that an earlier start of a command left, and
// returns why that start did not finish. It returns "" if the command has never started.
func (r *Runner) cleanUpEarlierStart(ctx context.Context, e *journal.Entry) (interruption string) {
	if e.Starts == 0 {
		return ""
	}
	cancelled := e.Cancel != nil
	interruption = r.killLeftovers(ctx, e, cancelled)
	r.removeDirs(e.Key)
	return interruption
}

// killLeftovers kills the remaining processes of a command interrupted by a crash, and returns
// a human-readable reason. Unless the command was canceled, it leaves sessions alone and kills
// only the interrupted step, whose timeout is no longer enforced.
func (r *Runner) killLeftovers(ctx context.Context, e *journal.Entry, cancelled bool) string {
	reason := "the agent exited while the command was running"
	if r.rebootedSinceSpawn(e) {
		reason = "the host rebooted while the command was running"
	}

	// A transaction, such as a package installation, must not be killed halfway.
	if !r.awaitTransactions(ctx, e.Command) {
		return reason
	}

	kill := r.cfg.Kill
	spawned := e.Spawned
	if !cancelled {
		if isSession(e) || len(spawned) == 0 {
			return reason
		}
		kill = r.cfg.KillStep
		spawned = spawned[len(spawned)-1:]
	}

	killed := 0
	for _, s := range spawned {
		n, err := kill(ctx, process.Identity{PID: s.PID, Start: s.Start, Boot: s.Boot, Mark: s.Mark})
		killed += n
		if err != nil {
			r.cfg.Logger.Error("failed to kill leftover processes of command", "command", e.Command, "err", err)
			reason += "; " + err.Error()
		}
	}
	if killed > 0 {
		reason += fmt.Sprintf("; %d of its processes were still running and were killed", killed)
	}
	return reason
}

// rebootedSinceSpawn reports whether the host is known to have rebooted since the command started
// its first process.
func (r *Runner) rebootedSinceSpawn(e *journal.Entry) bool {
	boot, err := r.cfg.Boot()
	if err != nil || len(e.Spawned) == 0 {
		return false
	}
	return e.Spawned[0].Boot != boot
}

// killMissedProcesses kills the processes that stopping a command's step may not have reached. A
// resumed command can be stopped before it reattaches to the earlier agent's processes. And if running
// had already ended for another reason when a cancellation arrived, the step never saw the cancellation.
func (r *Runner) killMissedProcesses(ctx, running context.Context, k journal.Key, resumed bool) {
	current, _ := r.cfg.Journal.Lookup(k)
	cancelled := current.Cancel != nil
	missedCancel := cancelled && !Cancelled(running)
	if resumed || missedCancel {
		r.killLeftovers(context.WithoutCancel(ctx), &current, cancelled)
	}
}
