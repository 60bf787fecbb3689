//go:build linux

package lab

// This file polls for conditions, and fails the test if they do not become true in time.

import (
	"context"
	"time"

	"fleet/node/lib/sleep"
)

// waitLimit is a generous timeout for quick operations. It only affects how soon a broken lab
// is detected.
const waitLimit = 60 * time.Second

// Wait waits until a condition holds, and fails the test when it takes longer
// than the limit.
func (l *Lab) Wait(what string, limit time.Duration, holds func() bool) {
	l.t.Helper()
	if !poll(limit, holds) {
		l.t.Fatalf("lab: waited %v for: %s", limit, what)
	}
}

// poll reports whether a condition became true within the limit. The pause between
// checks grows with the wait, because a check on a host starts six or more programs.
func poll(limit time.Duration, holds func() bool) bool {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()

	began := time.Now()
	for !holds() {
		if ctx.Err() != nil {
			return false
		}
		const minPause, maxPause = 50 * time.Millisecond, 500 * time.Millisecond
		pause := minPause + time.Since(began)/10
		sleep.For(ctx, min(pause, maxPause))
	}
	return true
}

func (l *Lab) waitFor(what string, holds func() bool) {
	l.t.Helper()
	l.Wait(what, waitLimit, holds)
}
