// Package sleep provides a sleep that a context can interrupt, and the growing pauses between retries.
package sleep

import (
	"context"
	"time"
)

// For sleeps for d. It returns false if ctx is done first.
func For(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// Uninterruptibly sleeps for d. It is for polling the kernel in code that must finish even during a
// shutdown, such as killing a process.
func Uninterruptibly(d time.Duration) { time.Sleep(d) }
