package runcmd

import (
	"context"

	"fleet/node/document"
	"fleet/node/fleet"
)

// A step that stops the agent or reboots the host would interrupt other commands, so it first waits
// for exclusive access. That has two phases:
//
//  1. Ordinary commands no longer start, and the running ones finish. Attended steps, such as
//     shells, are not affected yet.
//  2. Attended steps last as long as their clients want. So once only they remain, closing
//     r.dismissed tells them to end, and r.attendedBlocked keeps new ones from starting.
//
// r.exclusiveWake is set from the start of the wait until the access is released.

// isAttendedStep reports whether a step serves a connected client.
func (r *Runner) isAttendedStep(s *document.Step) bool {
	_, attended := r.cfg.Plugins[s.Action].(Attended)
	return attended
}

// dismissal returns the Task.Dismissed channel for a new step.
func (r *Runner) dismissal() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.dismissed
}

// blocksAttended reports whether the second phase has begun.
func (r *Runner) blocksAttended() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.attendedBlocked
}

// acquireExclusive implements Task.Exclusive. It waits until the calling command is the only one
// running. Once only attended steps remain, it dismisses them.
func (r *Runner) acquireExclusive(ctx context.Context) (release func(), err error) {
	r.mu.Lock()
	if r.exclusiveWake != nil {
		r.mu.Unlock()
		return nil, fleet.Errorf(fleet.Conflict, "another exclusive command is running or waiting on this host")
	}
	othersChanged := make(chan struct{}, 1)
	r.exclusiveWake = othersChanged
	r.mu.Unlock()

	for {
		r.mu.Lock()
		others := r.countOthersLocked()
		onlyAttendedRemain := others == r.countAttendedLocked()
		if onlyAttendedRemain && !r.attendedBlocked {
			r.attendedBlocked = true
			close(r.dismissed)
		}
		r.mu.Unlock()

		if others == 0 {
			return r.releaseExclusive, nil
		}
		select {
		case <-othersChanged:
		case <-ctx.Done():
			r.releaseExclusive()
			return nil, context.Cause(ctx)
		}
	}
}

// countOthersLocked returns how many running commands the caller of acquireExclusive must wait for. It
// omits installations and rollouts that are themselves waiting for running work, which would be a deadlock.
func (r *Runner) countOthersLocked() int {
	const self = 1
	return len(r.running) - self - r.countYieldingLocked() - r.countBehindRebootLocked()
}

// releaseExclusive ends exclusive access, or the wait for it.
func (r *Runner) releaseExclusive() {
	r.mu.Lock()
	r.exclusiveWake = nil
	if r.attendedBlocked {
		r.attendedBlocked = false
		r.dismissed = make(chan struct{}) // the old channel is closed
	}
	r.mu.Unlock()

	// Wake the workers that found the queue blocked.
	signal(r.wake)
}
