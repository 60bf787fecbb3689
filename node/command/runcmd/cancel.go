package runcmd

// This file handles a voter's signed order to cancel a command. The journal is the host's durable
// record of its commands, and a cancellation is written there before it takes effect.
// tombstone.go handles one that arrives before its command.

import (
	"context"
	"errors"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/trust/ticket"
)

// errCancelled is the context cause of a canceled command.
var errCancelled = errors.New("the command was cancelled")

// cancelledOutcome returns the outcome of a command that was canceled while it was not running.
// leftover describes how an earlier start was interrupted, and is empty if there was none.
func cancelledOutcome(leftover string) Outcome {
	o := Outcome{State: fleet.Cancelled, Code: noExitCode, Reason: "cancelled before it started"}
	if leftover != "" {
		o.Reason = "cancelled; " + leftover
	}
	return o
}

// Cancellation is a Cancel as it reaches the host.
type Cancellation struct {
	Cancel []byte     // ticket.SignedCancel
	Index  uint32     // this host's index among the targets
	Path   [][32]byte // Merkle proof that this host is the target at Index
}

// Cancel stops a command or prevents it from ever starting on this host, and returns once that
// is durable. Accepted means that the command is stopping and its result will follow; Done
// includes the result. A Cancel that lacks a voter's signature or does not target this host is
// Refused and has no effect. An error means that the journal failed.
func (r *Runner) Cancel(ctx context.Context, c Cancellation) (Answer, error) {
	signed, err := r.verifyCancel(c)
	if err != nil {
		r.cfg.Logger.Warn("cancel refused", "err", err)
		return refusal(err.Error()), nil
	}

	r.deliveries.Lock()
	defer r.deliveries.Unlock()

	k := journal.Key{Command: signed.Command, Attempt: signed.Attempt}
	e, ok := r.cfg.Journal.Lookup(k)
	switch {
	case !ok:
		return r.cancelUndelivered(signed, c)
	case endedSession(&e):
		// The session already has a result, but it may have left background processes.
		const cancelled = true
		r.killLeftovers(ctx, &e, cancelled)
	case e.Finished == nil && e.Cancel == nil:
		// Journal the cancellation before acting on it, so that a crash cannot undo it.
		if err := r.journalCancel(k, c.Cancel); err != nil {
			return r.journalFailureAnswer(err)
		}
	}

	// A running command gets its result from its worker. One that still waits gets it here.
	if wasRunning := r.stop(k); !wasRunning {
		r.finishWaiting(ctx, k, cancelledOutcome(""))
	}
	a, _ := r.Query(k.Command, k.Attempt)
	return a, nil
}

// journalCancel records a signed cancellation. The journal rejects it if the command has just
// finished. That is not an error, and the command keeps its result.
func (r *Runner) journalCancel(k journal.Key, signed []byte) error {
	if err := r.cfg.Journal.Cancel(k, signed); err != nil {
		if e, ok := r.cfg.Journal.Lookup(k); ok && e.Finished != nil {
			return nil
		}
		return err
	}
	r.cfg.Logger.Info("command cancelled", "command", k.Command)
	return nil
}

// verifyCancel parses a cancellation, and checks that a voter signed it and that it targets this host.
func (r *Runner) verifyCancel(c Cancellation) (*ticket.SignedCancel, error) {
	s, err := ticket.ParseSignedCancel(c.Cancel)
	if err != nil {
		return nil, err
	}
	if err := s.Verify(r.cfg.Trust()); err != nil {
		return nil, err
	}
	if s.Fleet != r.cfg.Fleet {
		return nil, fleet.Errorf(fleet.Denied, "the cancellation belongs to another fleet")
	}

	isTarget := ticket.VerifyPath(s.Root, s.Targets, c.Index, r.cfg.Self, c.Path)
	if !isTarget || !s.Covers(c.Index) {
		return nil, fleet.Errorf(fleet.Denied, "the cancellation does not target this host")
	}
	return s, nil
}

// stop cancels a running command. It returns false if no worker is running it.
func (r *Runner) stop(k journal.Key) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	stop, ok := r.running[k]
	if ok {
		stop(errCancelled)
	}
	return ok
}

// cancelOf returns the signed Cancel of an unfinished command, or nil.
func (r *Runner) cancelOf(k journal.Key) []byte {
	e, _ := r.cfg.Journal.Lookup(k)
	return e.Cancel
}
