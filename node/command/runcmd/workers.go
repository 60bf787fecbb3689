package runcmd

// This file takes accepted commands from the queue, gives each one a goroutine, and tracks the
// running ones so that they can be canceled.

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"fleet/node/command/journal"
)

// work runs each command from the queue in its own goroutine until ctx ends, and waits
// for them. nextLocked decides which may start.
func (r *Runner) work(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()

	var workers atomic.Int32
	for ctx.Err() == nil {
		if workers.Load() < maxParallelLimit+maxAttended {
			if k, running, ok := r.dequeue(ctx); ok {
				workers.Add(1)
				wg.Go(func() {
					r.execute(ctx, running, k)
					r.removeRunning(k)
					workers.Add(-1)
					signal(r.wake)
				})
				continue
			}
		}

		select {
		case <-ctx.Done():
		case <-r.wake:
		}
	}
}

// dequeue takes a command from the queue and returns the context to run it in, which stop can cancel
// from now on. The caller must call removeRunning.
func (r *Runner) dequeue(ctx context.Context) (journal.Key, context.Context, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	i := r.nextLocked()
	if i < 0 {
		return journal.Key{}, nil, false
	}
	k := r.queue[i]
	r.queue = slices.Delete(r.queue, i, i+1)

	ctx, stop := context.WithCancelCause(ctx)
	r.running[k] = stop
	return k, ctx, true
}

// removeRunning removes a command from the running ones, and wakes a step that is waiting to run alone.
func (r *Runner) removeRunning(k journal.Key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	cancel := r.running[k]
	cancel(nil)
	delete(r.running, k)
	delete(r.writing, k)
	if r.exclusiveWake != nil {
		signal(r.exclusiveWake)
	}
}
