// Package quota rate-limits each identity, so that a compromised or misbehaving one cannot
// starve the others.
//
// Each identity has a token bucket, and callers pass in the time. The number of buckets is
// bounded: full buckets are evicted, and if there is still no room, new identities share one
// overflow bucket.
package quota

import (
	"sync"
	"time"
)

// Rate is the limit for one identity.
type Rate struct {
	PerSecond float64 // sustained rate
	Burst     int     // bucket capacity
}

// Limiter is a per-identity rate limiter. It is safe for concurrent use.
type Limiter[K comparable] struct {
	rate       Rate
	maxBuckets int

	mu       sync.Mutex // guards the rest
	buckets  map[K]bucket
	overflow bucket // shared by identities beyond maxBuckets
}

type bucket struct {
	spent float64 // tokens used; 0 means the bucket is full
	at    time.Time
}

// New returns a limiter that tracks at most maxBuckets identities.
func New[K comparable](rate Rate, maxBuckets int) *Limiter[K] {
	return &Limiter[K]{rate: rate, maxBuckets: maxBuckets, buckets: make(map[K]bucket)}
}

// Take consumes one of the identity's tokens and returns 0. If none is available, it consumes
// nothing and returns the time to wait.
func (l *Limiter[K]) Take(id K, now time.Time) time.Duration { return l.TakeN(id, 1, now) }

// TakeN is like Take for n tokens, which must not exceed the burst.
func (l *Limiter[K]) TakeN(id K, n int, now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	b, known := l.buckets[id]
	if !known && len(l.buckets) >= l.maxBuckets && !l.evictFullLocked(now) {
		return l.take(&l.overflow, n, now)
	}
	wait := l.take(&b, n, now)
	l.buckets[id] = b
	return wait
}

// Known returns the number of tracked identities.
func (l *Limiter[K]) Known() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.buckets)
}

func (l *Limiter[K]) take(b *bucket, n int, now time.Time) time.Duration {
	b.refill(l.rate, now)
	if missing := b.spent + float64(n) - float64(l.rate.Burst); missing > 0 {
		wait := time.Duration(missing / l.rate.PerSecond * float64(time.Second))
		return max(wait, 1) // 0 would mean success
	}
	b.spent += float64(n)
	return 0
}

// refill adds tokens for the elapsed time, or none if the clock went backward.
func (b *bucket) refill(rate Rate, now time.Time) {
	if passed := now.Sub(b.at); passed > 0 {
		b.spent = max(0, b.spent-passed.Seconds()*rate.PerSecond)
	}
	b.at = now
}

// evictFullLocked deletes full buckets and reports whether there is room for another.
func (l *Limiter[K]) evictFullLocked(now time.Time) bool {
	for id, b := range l.buckets {
		b.refill(l.rate, now)
		if b.spent == 0 {
			delete(l.buckets, id)
		}
	}
	return len(l.buckets) < l.maxBuckets
}
