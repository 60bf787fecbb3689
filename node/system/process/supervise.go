package process

// This file waits for a running child, stops it at a timeout or cancellation, and fills in its Exit.
// Supervision begins when Start opens the child's gate, which lets it run. The child's tree is the
// child and every process that it started.

import (
	"context"
	"errors"
	"syscall"
	"time"
)

// supervise manages the child from the opening of the gate until its output is drained.
func (p *Process) supervise(ctx context.Context) {
	defer close(p.done)
	w := p.watch()
	var deadline <-chan time.Time
	if p.spec.Timeout > 0 {
		deadline = time.After(p.spec.Timeout)
	}

	select {
	case <-w.ended:
	case <-deadline:
		p.exit.TimedOut = true
	case <-ctx.Done():
		p.exit.Cancelled = true
		p.interrupted = errors.Is(context.Cause(ctx), ErrDetached)
	}

	var beforeKill pressure
	if isClosed(w.ended) {
		// The child has already exited, so its own status takes precedence.
		p.exit.TimedOut, p.exit.Cancelled = false, false
	} else {
		// Read the cgroup's counters of limit violations before the kill too. Once the group is empty,
		// an older agent on this host could remove it, and the counters with it.
		beforeKill = p.group.since()
		p.exit.Survivors = p.stop(w.ended)
	}

	// A killed child is reaped only after its tree is gone, so that its PID cannot be reused.
	p.exit.Code, p.exit.Signal = p.reap(w)

	p.drain(ctx, deadline)
	after := p.group.since()
	p.exit.MemoryKills = max(after.kills, beforeKill.kills)
	p.exit.TasksRefused = max(after.refusals, beforeKill.refusals)

	reachedTaskLimit := after.refusals > 0
	p.killForbiddenDaemons(reachedTaskLimit)
	p.group.leave()
}

// killForbiddenDaemons kills the processes that the child left running, in the two cases where they
// may not outlive it.
func (p *Process) killForbiddenDaemons(reachedTaskLimit bool) {
	exitedByItself := !p.exit.TimedOut && !p.exit.Cancelled
	switch {
	case reachedTaskLimit && exitedByItself && !p.spec.SpareDaemons:
		// This may be a fork bomb, whose first process exits at once.
		p.exit.Overrun, p.exit.Survivors = p.killLeft()
	case p.spec.Attached != nil:
		// Nothing that a session started may outlive it.
		_, p.exit.Survivors = p.killLeft()
	}
}

// stop ends a child that has timed out or was canceled. ended is closed when it has exited.
func (p *Process) stop(ended <-chan struct{}) (survivors int) {
	if p.spec.StopsItself {
		if err := p.cmd.Process.Signal(syscall.SIGTERM); err == nil {
			<-ended
			return 0
		}
	}
	return p.killTree(ended)
}

// reap lets the watcher reap the child, and returns the values of Exit.Code and Exit.Signal.
func (p *Process) reap(w *watcher) (code, signal int) {
	close(w.reap)
	if !isClosed(w.ended) {
		// The child is in uninterruptible sleep. The watcher reaps it later.
		return -1, 0
	}
	<-w.reaped
	return exitCode(p.cmd.ProcessState)
}

// isClosed reports, without blocking, whether a channel that carries no values is closed.
func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// watcher reports the child's exit before reaping it. Until then its PID, which is also its
// process group ID, cannot be reused.
type watcher struct {
	ended  chan struct{} // closed by the watcher when the child has ended
	reap   chan struct{} // closed by supervise when it may be reaped
	reaped chan struct{} // closed by the watcher after reaping
}

// watch starts the goroutine that reaps the child. The goroutine outlives Wait only if the
// child is in uninterruptible sleep.
func (p *Process) watch() *watcher {
	w := &watcher{ended: make(chan struct{}), reap: make(chan struct{}), reaped: make(chan struct{})}
	go func() {
		awaitExit(p.cmd.Process.Pid)
		close(w.ended)
		<-w.reap
		_ = p.cmd.Wait() // the error only reports a nonzero exit code
		close(w.reaped)
	}()
	return w
}
