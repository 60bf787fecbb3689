package sleep

import (
	"context"
	"time"
)

// A Backoff yields pauses that double from First up to Max. Callers add jitter if they need it.
type Backoff struct {
	First, Max time.Duration

	taken int // pauses since the last Reset
}

// After returns the pause that follows n earlier ones. It does not change b.
func (b Backoff) After(n int) time.Duration {
	pause := b.First
	for ; n > 0 && pause < b.Max; n-- {
		pause *= 2
	}
	return min(pause, b.Max)
}

// Next returns the next pause.
func (b *Backoff) Next() time.Duration {
	b.taken++
	return b.After(b.taken - 1)
}

// Wait sleeps for the next pause. It returns false if ctx is done first.
func (b *Backoff) Wait(ctx context.Context) bool { return For(ctx, b.Next()) }

// Reset starts again from First.
func (b *Backoff) Reset() { b.taken = 0 }
