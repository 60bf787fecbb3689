package quota

import (
	"context"
	"sync"
)

// Queue limits concurrency like Slots, but callers wait for a slot. Identities take turns,
// however many callers each has waiting. It is safe for concurrent use.
type Queue[K comparable] struct {
	all   chan struct{} // semaphore for all identities
	share int

	mu    sync.Mutex  // guards lanes and their callers
	lanes map[K]*lane // only identities with callers
}

// lane is the state of one identity.
type lane struct {
	slots   chan struct{} // semaphore
	callers int           // waiting or running
}

// NewQueue returns a Queue with a total and a per-identity limit.
func NewQueue[K comparable](all, share int) *Queue[K] {
	return &Queue[K]{all: make(chan struct{}, all), share: share, lanes: map[K]*lane{}}
}

// Acquire waits for a slot, and reports whether it got one before ctx ended.
func (q *Queue[K]) Acquire(ctx context.Context, id K) (release func(), ok bool) {
	// The identity's own limit comes first, so that its backlog is never ahead of other identities.
	own := q.join(id)
	select {
	case own.slots <- struct{}{}:
	case <-ctx.Done():
		q.leave(id)
		return nil, false
	}

	select {
	case q.all <- struct{}{}:
	case <-ctx.Done():
		<-own.slots
		q.leave(id)
		return nil, false
	}

	return func() {
		<-q.all
		<-own.slots
		q.leave(id)
	}, true
}

func (q *Queue[K]) join(id K) *lane {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.lanes[id] == nil {
		q.lanes[id] = &lane{slots: make(chan struct{}, q.share)}
	}
	q.lanes[id].callers++
	return q.lanes[id]
}

func (q *Queue[K]) leave(id K) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lanes[id].callers--
	if q.lanes[id].callers == 0 {
		delete(q.lanes, id)
	}
}
