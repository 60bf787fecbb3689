// Package lifecycle manages a host's lifecycle: its long-running components, readiness and shutdown.
package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
)

// ErrStopped is the cause of a graceful shutdown. Clients with requests in flight receive it
// and retry on another host.
var ErrStopped = fleet.Errorf(fleet.Unavailable, "this host is stopping")

// Life tracks one host's lifecycle. Create it with New.
type Life struct {
	log       *slog.Logger
	ctx       context.Context
	end       context.CancelCauseFunc
	stopping  atomic.Bool
	readyOnce sync.Once     // closes ready
	ready     chan struct{} // closed when a voter has answered for the first time
	done      chan struct{} // closed when shutdown has completed or timed out

	mu         sync.Mutex // guards closed
	closed     bool       // set at shutdown; Run starts no more components
	components sync.WaitGroup
}

// New returns a running Life.
func New(log *slog.Logger) *Life {
	l := &Life{log: log, ready: make(chan struct{}), done: make(chan struct{})}
	l.ctx, l.end = context.WithCancelCause(context.Background())
	return l
}

// Context returns a context that is canceled when the host stops.
func (l *Life) Context() context.Context { return l.ctx }

// Run runs a component until the host stops. If the component fails, the host stops too,
// rather than appear healthy without it. Run returns false if the host has already stopped.
func (l *Life) Run(component string, run func(ctx context.Context) error) (started bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	l.components.Go(func() {
		if err := run(l.ctx); err != nil && l.ctx.Err() == nil {
			l.log.Error("component failed", "component", component, "err", err)
			l.end(fmt.Errorf("%s: %w", component, err))
		}
	})
	return true
}

// MarkReady records that a voter has responded.
func (l *Life) MarkReady() { l.readyOnce.Do(func() { close(l.ready) }) }

// Ready is closed when a voter has answered this host for the first time.
func (l *Life) Ready() <-chan struct{} { return l.ready }

// MarkStopping signals that End is about to be called, so component errors are now expected.
func (l *Life) MarkStopping() { l.stopping.Store(true) }

// Stopping reports whether MarkStopping was called.
func (l *Life) Stopping() bool { return l.stopping.Load() }

// End stops all components with the given cause.
func (l *Life) End(cause error) { l.end(cause) }

// Fatal logs an unrecoverable error and stops the host.
func (l *Life) Fatal(err error) {
	l.log.Error("stopping", "err", err)
	l.end(err)
}

// Finish waits until the host stops, then waits for its components and calls closing. It gives
// up after timeout, so that a component blocked on disk I/O cannot keep the process from
// exiting and being restarted.
func (l *Life) Finish(timeout time.Duration, closing func()) {
	<-l.ctx.Done()
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	ended := make(chan struct{})
	go func() { // leaks until process exit if a component hangs
		defer close(ended)
		l.components.Wait()
		closing()
	}()
	select {
	case <-ended:
	case <-time.After(timeout):
		l.log.Error("timed out waiting for components to stop", "after", timeout.String())
	}
	close(l.done)
}

// Done is closed when the host has stopped.
func (l *Life) Done() <-chan struct{} { return l.done }

// Err returns the error that stopped the host. It is nil while the host runs and after a
// graceful shutdown.
func (l *Life) Err() error {
	if err := context.Cause(l.ctx); err != nil && !errors.Is(err, ErrStopped) {
		return err
	}
	return nil
}
