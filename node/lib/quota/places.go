package quota

import "sync"

// Places are what identities hold at once: so many all together, and each of them its
// share at most, so that one does not keep all others out. They may be used from any
// goroutine.
type Places[K comparable] struct {
	all, share int

	mu    sync.Mutex // guards the rest
	taken int
	by    map[K]int // only entries above zero
}

// NewPlaces makes so many places, with the share of each identity.
func NewPlaces[K comparable](all, share int) *Places[K] {
	return &Places[K]{all: all, share: share, by: map[K]int{}}
}

// Enter takes a place, or reports that there is none for this identity. Leave gives it
// back.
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

// Leave gives back a place that Enter took.
func (p *Places[K]) Leave(who K) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.taken--
	if p.by[who]--; p.by[who] <= 0 {
		delete(p.by, who)
	}
}

// Taken is how many places are taken.
func (p *Places[K]) Taken() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.taken
}
