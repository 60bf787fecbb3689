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
func (p *Slots[K]) Acquire(id K) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.taken >= p.all || p.by[id] >= p.share {
		return false
	}
	p.taken++
	p.by[id]++
	return true
}

// Release frees a slot taken by Acquire.
func (p *Slots[K]) Release(id K) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.taken--
	p.by[id]--
	if p.by[id] <= 0 {
		delete(p.by, id)
	}
}

// Taken returns the number of slots in use.
func (p *Slots[K]) Taken() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.taken
}
