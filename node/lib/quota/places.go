package quota

import "sync"

// Slots limits concurrency in total and per identity, so that one identity cannot starve the
// others. It is safe for concurrent use.
type Places[K comparable] struct {
	all, share int

	mu    sync.Mutex // guards the rest
	taken int
	by    map[K]int // only entries above zero
}

// NewSlots returns Slots with a total and a per-identity limit.
func NewPlaces[K comparable](all, share int) *Places[K] {
	return &Places[K]{all: all, share: share, by: map[K]int{}}
}

// Acquire takes a slot without blocking, and reports whether one was available to this identity.
func (p *Places[K]) Enter(who K) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.taken >= p.all || p.by[who] >= p.share {
		return false
	}
	p.taken++
	p.by[who]++
	return true
}

// Release frees a slot taken by Acquire.
func (p *Places[K]) Leave(who K) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.taken--
	if p.by[who]--; p.by[who] <= 0 {
		delete(p.by, who)
	}
}

// Taken returns the number of slots in use.
func (p *Places[K]) Taken() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.taken
}
