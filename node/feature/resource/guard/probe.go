package guard

// This file tests whether a change has cut the host off from the fleet. It measures the links with some
// other hosts, the witnesses, before and after the change. Only a link that worked before can count as lost.

import (
	"context"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/peer/netcheck"
)

const (
	settleTime   = 2 * time.Second  // a reload can return before it takes effect
	verifyTime   = 20 * time.Second // how long to wait for the links to work again
	verifyRounds = 3                // minimum number of checks, however slow the host is
)

// probeBaseline returns the links that work before a change. A link that it misses is not
// protected, so it tries twice. If the step came in a command, the fleet was reachable a moment
// ago. The witnesses may then have cut themselves off with a change of their own, so it waits
// long enough for them to roll it back.
func probeBaseline(ctx context.Context, w netcheck.Witnesses, scheduled bool) netcheck.Report {
	const (
		minRounds           = 2
		witnessRollbackTime = 3 * verifyTime
	)

	r := netcheck.Report{}
	start := time.Now()
	complete := func() bool { return w.Complete(r) }
	for round := 1; ; round++ {
		w.Measure(ctx, r, complete)
		witnessesMayReturn := !scheduled && w.Offline(r) && time.Since(start) < witnessRollbackTime
		giveUp := round >= minRounds && !witnessesMayReturn
		if complete() || giveUp {
			return r
		}
		if !sleep.For(ctx, time.Second) {
			return r
		}
	}
}

// awaitLinksRestored returns nil once the links that worked before the change work again.
func awaitLinksRestored(ctx context.Context, w netcheck.Witnesses, before netcheck.Report) error {
	if w.Offline(before) {
		return nil
	}

	after := netcheck.Report{}
	start := time.Now()
	for round := 1; sleep.For(ctx, settleTime); round++ {
		w.Measure(ctx, after, func() bool { return w.Lost(before, after) == nil })
		err := w.Lost(before, after)
		giveUp := round >= verifyRounds && time.Since(start) >= verifyTime
		if err == nil || giveUp {
			return err
		}
	}
	return context.Cause(ctx)
}
