package quorum

// This file stops a voter. After a store failure, it disconnects at once, because it must not vote or
// lead with a bad disk. An orderly shutdown first waits for the Raft calls that are in progress.

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/errno"
)

// storeError wraps a failure of the store in dir, adding a hint if the user can act on it.
func storeError(dir string, err error) error {
	if errors.Is(err, errCorrupt) {
		return errCorruptStore(dir, "%w", err)
	}
	if errno.Is(err, syscall.ENOSPC) {
		return fleet.Errorf(fleet.Unavailable, "quorum store: %w", err).
			WithHint("free some space on the disk of the data directory; the service restarts automatically, " +
				"but a foreground agent must be restarted with: fleet agent")
	}
	return fmt.Errorf("quorum store: %w", err)
}

// stopOnStoreError stops this Raft node after a store failure.
func (q *Quorum) stopOnStoreError(err error) { q.stopWithFatalError(storeError(q.cfg.Dir, err)) }

// stopWithFatalError stops this Raft node because its store is unusable, and calls Fatal.
func (q *Quorum) stopWithFatalError(err error) {
	q.failOnce.Do(func() {
		close(q.dead)
		q.stepDown()
		q.shutdown()        // stop voting
		_ = q.trans.Close() // stop heartbeats, so that the others elect a leader; never fails
		q.cfg.Fatal(err)
	})
}

// shutdown calls Raft's Shutdown once and caches the future, because the future from a second
// call would not wait.
func (q *Quorum) shutdown() raft.Future {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.shutdownFuture == nil {
		q.shutdownFuture = q.raft.Shutdown()
	}
	return q.shutdownFuture
}

// Close transfers leadership, drains pending calls and stops Raft. If ctx is done first, it
// returns an error, and the process must exit without reopening the store.
func (q *Quorum) Close(ctx context.Context) error {
	q.closeOnce.Do(func() { q.closeErr = q.close(ctx) })
	return q.closeErr
}

// Abandon is like Close without the leadership transfer, for a host that is no longer a quorum
// member. It closes the connections first, so that peers stop counting this host. A leader
// then steps down, which completes its pending calls.
func (q *Quorum) Abandon(ctx context.Context) error {
	q.closeOnce.Do(func() {
		err := q.trans.Close()
		q.trans.CloseStreams()
		q.closeErr = errors.Join(err, q.drainAndStop(ctx))
	})
	return q.closeErr
}

func (q *Quorum) close(ctx context.Context) error {
	if q.IsLeader() {
		if err := q.TransferLeadership(ctx); err != nil {
			q.log.Debug("leadership transfer failed", "err", err)
		}
	}
	return q.drainAndStop(ctx)
}

// drainAndStop drains pending calls and stops Raft.
func (q *Quorum) drainAndStop(ctx context.Context) error {
	// Drain first: Raft drops queued calls on shutdown, so their callers would get no result.
	if err := q.calls.close(ctx, q.dead); err != nil {
		return fmt.Errorf("close quorum: wait for pending calls: %w", err)
	}

	q.cancel()
	ended := q.shutdown()
	err := q.trans.Close()
	q.trans.CloseStreams()

	done := make(chan struct{})
	go func() { // leaks until the process exits if Raft hangs
		defer close(done)
		_ = ended.Error() // waits; always nil
		close(q.stopped)
		q.workers.Wait()
		q.stream.wait()
	}()
	select {
	case <-done:
		return errors.Join(err, q.stores.close())
	case <-ctx.Done():
		return fmt.Errorf("close quorum: %w", context.Cause(ctx))
	}
}

// gate tracks calls in progress. Closing it rejects new calls and waits for the existing ones.
type gate struct {
	mu     sync.Mutex // guards the fields below
	inside int
	closed bool
	empty  chan struct{} // closed when the gate is closed and no calls remain
}

func (g *gate) enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return false
	}
	g.inside++
	return true
}

func (g *gate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inside--
	if g.closed && g.inside == 0 {
		close(g.empty)
	}
}

// close waits for all calls to finish. It returns early if dead is closed, since they may then
// never finish.
func (g *gate) close(ctx context.Context, dead <-chan struct{}) error {
	g.mu.Lock()
	g.closed = true
	g.empty = make(chan struct{})
	if g.inside == 0 {
		close(g.empty)
	}
	g.mu.Unlock()

	select {
	case <-g.empty:
		return nil
	case <-dead:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
