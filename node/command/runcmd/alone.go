package runcmd

import (
	"context"

	"fleet/node/document"
	"fleet/node/fleet"
)

// attended reports whether a step serves somebody who is connected.
func (r *Runner) attended(s *document.Step) bool {
	_, attended := r.cfg.Plugins[s.Action].(Attended)
	return attended
}

// dismissal is Task.Dismissed for a step that begins.
func (r *Runner) dismissal() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.dismissed
}

// alone is Task.Alone: the command of the step that calls it is the one that
// may run. When it waits only for those who are served, they are asked to leave.
func (r *Runner) alone(ctx context.Context) (release func(), err error) {
	r.mu.Lock()
	if r.sole != nil {
		r.mu.Unlock()
		return nil, fleet.Errorf(fleet.Conflict, "another command of this host waits to be alone, or is")
	}
	left := make(chan struct{}, 1)
	r.sole = left
	r.mu.Unlock()
	release = func() {
		r.mu.Lock()
		r.sole = nil
		if r.shut {
			r.shut, r.dismissed = false, make(chan struct{})
		}
		r.mu.Unlock()
		// Each worker that found the queue shut waits for a word.
		signal(r.wake)
	}
	for {
		r.mu.Lock()
		others := len(r.running) - 1
		if others == r.attendedLocked() && !r.shut {
			r.shut = true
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
