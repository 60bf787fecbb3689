package runcmd

import (
	"context"

	"fleet/node/document"
	"fleet/node/fleet"
)

// attended reports whether a step serves a connected client.
func (r *Runner) attended(s *document.Step) bool {
	_, attended := r.cfg.Plugins[s.Action].(Attended)
	return attended
}

// dismissal returns the Task.Dismissed channel for a new step.
func (r *Runner) dismissal() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.dismissed
}

// exclusive implements Task.Exclusive. It waits until the calling command is the only one
// running. Once only attended steps remain, it dismisses them.
func (r *Runner) exclusive(ctx context.Context) (release func(), err error) {
	r.mu.Lock()
	if r.exclusiveWake != nil {
		r.mu.Unlock()
		return nil, fleet.Errorf(fleet.Conflict, "another exclusive command is running or waiting on this host")
	}
	left := make(chan struct{}, 1)
	r.exclusiveWake = left
	r.mu.Unlock()

	release = func() {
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

	for {
		r.mu.Lock()
		others := len(r.running) - 1 - r.yieldingLocked() // an installation that waits for the caller would never end
		if others == r.attendedLocked() && !r.attendedBlocked {
			r.attendedBlocked = true
			close(r.dismissed)
		}
		r.mu.Unlock()

		if others == 0 {
			return release, nil
		}
		select {
		case <-left:
		case <-ctx.Done():
			release()
			return nil, context.Cause(ctx)
		}
	}
}
