package quota

import "sync"

// Slots limits concurrency in total and per identity, so that one identity cannot starve the
// others. It is safe for concurrent use.
type Slots[K comparable] struct {
	all, share int

	mu    sync.Mutex // guards the rest
	taken int
	by    map[K]int // only entries above zero
}

// NewSlots returns Slots with a total and a per-identity limit.
func NewSlots[K comparable](all, share int) *Slots[K] {
	return &Slots[K]{all: all, share: share, by: map[K]int{}}
}

// Acquire takes a slot without blocking, and reports whether one was available to this identity.
func (s *Slots[K]) Acquire(id K) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.taken >= s.all || s.by[id] >= s.share {
		return false
	}
	s.taken++
	s.by[id]++
	return true
}

// Release frees a slot taken by Acquire.
func (s *Slots[K]) Release(id K) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.taken--
	s.by[id]--
	if s.by[id] <= 0 {
		delete(s.by, id)
	}
}

// Taken returns the number of slots in use.
func (s *Slots[K]) Taken() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.taken
}
