// Package sleep waits for a time that a context may cut short.
package sleep

import (
	"context"
	"time"
)

// For reports whether the time passed before ctx was done.
func For(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
