// Package life is that of a host: what runs for as long as it does, when it is
// ready, why it ended, and who waits for that.
package life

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

// ErrStopped is the reason of an ordered stop. Whoever is still served hears it, and
// asks another host.
var ErrStopped = fleet.Errorf(fleet.Unavailable, "this host is stopping")

// Life begins with New.
type Life struct {
	log      *slog.Logger
	ctx      context.Context
	end      context.CancelCauseFunc
	stopping atomic.Bool
	begun    sync.Once     // closes ready
	ready    chan struct{} // closed when a voter has answered for the first time
	done     chan struct{} // closed when everything has ended, or has had its time to

	mu     sync.Mutex // guards closed
	closed bool       // no part is started any more
	parts  sync.WaitGroup
}

// New begins one.
func New(log *slog.Logger) *Life {
	l := &Life{log: log, ready: make(chan struct{}), done: make(chan struct{})}
	l.ctx, l.end = context.WithCancelCause(context.Background())
	return l
}

// Context ends when the host stops.
func (l *Life) Context() context.Context { return l.ctx }

// Run runs a part until the host stops. A part that ends with an error stops
// the host: a host that lives on without one of its parts would lie about it.
// It reports false when the host has stopped and the part was not started.
func (l *Life) Run(component string, part func(ctx context.Context) error) (started bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	l.parts.Go(func() {
		if err := part(l.ctx); err != nil && l.ctx.Err() == nil {
			l.log.Error("part ended", "component", component, "err", err)
			l.end(fmt.Errorf("%s: %w", component, err))
		}
	})
	return true
}

// Begin says that a voter has answered.
func (l *Life) Begin() { l.begun.Do(func() { close(l.ready) }) }

// Ready is closed when a voter has answered this host for the first time.
func (l *Life) Ready() <-chan struct{} { return l.ready }

// Announce says that End follows: what parts lose from now on is no error.
func (l *Life) Announce() { l.stopping.Store(true) }

// Stopping reports whether that was said.
func (l *Life) Stopping() bool { return l.stopping.Load() }

// End has every part end.
func (l *Life) End(why error) { l.end(why) }

// Fatal ends the host after an error that it must not survive.
func (l *Life) Fatal(err error) {
	l.log.Error("stopping", "err", err)
	l.end(err)
}

// Finish waits for the end, and then for the parts and for closing what is open. A
// part that a disk holds fast cannot end: then the host has ended without it, so that
// its process does and is started again.
func (l *Life) Finish(within time.Duration, closing func()) {
	<-l.ctx.Done()
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	ended := make(chan struct{})
	go func() { // ends with the last part, or with the process
		defer close(ended)
		l.parts.Wait()
		closing()
	}()
	select {
	case <-ended:
	case <-time.After(within):
		l.log.Error("some parts did not end", "after", within.String())
	}
	close(l.done)
}

// Done is closed when the host has stopped.
func (l *Life) Done() <-chan struct{} { return l.done }

// Err is why the host stopped: nil while it runs and after an ordered stop.
func (l *Life) Err() error {
	if err := context.Cause(l.ctx); err != nil && !errors.Is(err, ErrStopped) {
		return err
	}
	return nil
}
