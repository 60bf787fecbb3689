package dispatch

// This file implements rate control. A command with limits is staged: every host receives it, but
// waits. The leader then commits which targets may start, and sends each a signed release. The
// targets that one log entry releases are a turn.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	// turnBatch is how long a release waits to be batched with others. The hosts of a wave finish
	// within milliseconds of each other, so one entry can release the whole next wave.
	turnBatch = 10 * time.Millisecond

	// cleanupTime is how long the leader keeps following a stopped command after it ends, to
	// notify hosts that still wait for a release. Hosts that are not reached time out on their
	// own.
	cleanupTime = 30 * time.Second
)

// nextTargetsToRelease returns the indexes, ascending, of the targets of a staged command to release
// next. It uses committed state, so a new leader resumes where the last one stopped.
//
// At most MaxConcurrency targets run at once. One starts first, and two more for each that
// reports starting or finishing, giving waves of 1, 2, 4, ... as in SSM. A command that kills
// its host before the start is reported therefore affects only one host. A target that has not
// reported by its start deadline keeps its concurrency slot but no longer delays the waves.
// After its completion deadline it counts as an error, and after too many errors no more
// targets start.
//
// held reports whether a target must not start yet. held and now are the only uncommitted
// inputs, and neither can raise concurrency above the limit. heldBack is how often held was true.
func nextTargetsToRelease(c *fleet.Command, rows *rowIndex, now int64, held func(index uint32) bool) (next []uint32, heldBack int) {
	if !c.Staged() || c.Stopped() {
		return nil, 0
	}

	finished := rows.countFinished()
	released, reported := finished, finished
	for row := range rows.active() {
		if row.Released == 0 {
			continue
		}
		released++
		overdue := now > c.StartBy(row.Released)+int64(Skew)
		if row.State == fleet.InProgress || overdue {
			reported++
		}
	}

	limit, _ := c.Limits()
	freeSlots := limit - c.Held()
	room := min(freeSlots, entry.MaxReleased)
	if c.RateControlled() {
		leftInWave := 2*reported + 1 - released
		room = min(room, leftInWave)
	}

	for row := range rows.staged() {
		if len(next) >= room {
			break
		}
		if held(row.Index) {
			heldBack++
		} else {
			next = append(next, row.Index)
		}
	}
	return next, heldBack
}

// giveUpAt returns the stamp at which an open row expires. accepted means that the host
// confirmed the command but this is not committed yet; cancelled is when this leader first saw
// the cancellation.
func giveUpAt(c *fleet.Command, row *fleet.Invocation, accepted bool, cancelled time.Time) int64 {
	pending := row.State == fleet.Pending
	cancelPending := row.State == fleet.CancelPending

	switch {
	case row.State.Holds() && row.Released != 0:
		// It occupies a concurrency slot, and its time to finish counts from its release.
		return c.OverBy(row.Released)
	case row.State == fleet.Staged, pending && accepted && c.Staged():
		// The host has the command, and waits for a release until the latest start time.
		return c.NotAfter
	case cancelPending && c.Staged():
		// The command can no longer start, but allow time for the host's signed result.
		return max(c.ReachBy(), cancelled.UnixNano())
	case (pending || cancelPending) && !accepted:
		// The host has not confirmed the command, so the delivery deadline applies.
		return c.ReachBy()
	}
	return c.Expires
}

// releaseNext proposes the next release if one is due, and returns how long to wait before
// checking again.
func (l *deliveryLoop) releaseNext(ctx context.Context, store *state.Store, c *fleet.Command, now time.Time) (time.Duration, error) {
	l.heldBack = 0
	l.suspects = nil
	if c.Count(fleet.Staged) == 0 {
		return time.Hour, nil // a state change wakes the delivery loop
	}

	// The removal of a window or association and the halt of its run are separate entries. No host
	// may start in between.
	if sourceRemoved(store, c) {
		return maxRetry, nil
	}

	apart := l.mustWaitPredicate(c)
	held := func(index uint32) bool {
		if l.mustAnswerFirst(c, index, now) {
			l.suspects = append(l.suspects, index)
			return true
		}
		return l.isDeliverySuspended(c, index) || apart(c.Targets[index])
	}
	next, heldBack := nextTargetsToRelease(c, &l.rows, now.UnixNano(), held)
	l.heldBack = heldBack

	if len(next) == 0 || now.UnixNano() >= c.NotAfter {
		l.turnAt = time.Time{}
		return maxRetry, nil // poll, because a lifted hold or a missed start deadline does not wake the delivery loop
	}

	// Unless this turn already fills every slot, wait once for more targets to join it. In a large
	// command, the pause between steps has done that.
	maxConcurrency, _ := c.Limits()
	batched := len(next) >= maxConcurrency || l.stepPause(c) >= turnBatch
	if l.turnAt.IsZero() && !batched {
		l.turnAt = now.Add(turnBatch)
	}
	if now.Before(l.turnAt) {
		return l.turnAt.Sub(now), nil
	}

	l.turnAt = time.Time{}
	a, err := l.d.cfg.Propose(ctx, &entry.Release{Stamp: now.UnixNano(), Command: c.ID, Attempt: c.Attempt, Indexes: next})
	if err = cmp.Or(err, a.Err); err != nil {
		l.turnAt = now.Add(time.Second)
		return time.Second, fmt.Errorf("release: %w", err)
	}
	l.d.cfg.Logger.Debug("targets released", "command", c.ID, "targets", len(next))
	return maxRetry, nil
}

// sourceRemoved reports whether c belongs to a run of a window or association that no longer exists.
func sourceRemoved(store *state.Store, c *fleet.Command) bool {
	run := store.Execution(c.Execution)
	if run == nil {
		return false
	}
	associationTurns := run.Type == fleet.AssociationType && c.Turns
	if run.Type != fleet.WindowType && !associationTurns {
		return false
	}
	return store.SourceOf(&run.Execution) == nil
}

// isDeliverySuspended reports whether deliveries to a target are suspended.
func (l *deliveryLoop) isDeliverySuspended(c *fleet.Command, index uint32) bool {
	return l.d.cfg.Hold != nil && l.d.cfg.Hold(c.Targets[index])
}

// mustWaitPredicate returns a predicate, valid for one scheduling pass, for the targets that must wait for
// other hosts to finish; see Config.Apart. It never returns nil.
func (l *deliveryLoop) mustWaitPredicate(c *fleet.Command) func(fleet.NodeID) bool {
	if l.d.cfg.Apart != nil {
		if apart := l.d.cfg.Apart(c); apart != nil {
			return apart
		}
	}
	return func(fleet.NodeID) bool { return false }
}

// releaseViaRelays sends releases through the relay tree and returns the targets to contact directly.
func (l *deliveryLoop) releaseViaRelays(store *state.Store, c *fleet.Command, indexes []uint32) (direct []uint32, err error) {
	for released, all := range groupByReleaseStamp(store, c, indexes) {
		rest, err := l.sendViaTree(all, ticket.MaxReleased, func(some []uint32) (*rpc.CarryDown, error) {
			signed, err := l.d.cfg.SignRelease(c, released, some)
			return &rpc.CarryDown{Release: signed}, err
		})
		if err != nil {
			return nil, releaseError(err)
		}
		direct = append(direct, rest...)
	}
	return direct, nil
}

// releaseError returns nil if a release was not signed because a row changed meanwhile. That
// change starts another step.
func releaseError(err error) error {
	if fleet.KindOf(err) == fleet.Conflict {
		return nil
	}
	return fmt.Errorf("release: %w", err)
}

// groupByReleaseStamp groups targets by the stamp at which they were released.
func groupByReleaseStamp(store *state.Store, c *fleet.Command, indexes []uint32) map[int64][]uint32 {
	turns := map[int64][]uint32{}
	for _, index := range indexes {
		released := store.Invocation(c.ID, index).Released
		turns[released] = append(turns[released], index)
	}
	return turns
}

// release sends a signed release directly to the targets at indexes. The outcomes go to handleOutcome.
func (l *deliveryLoop) release(ctx context.Context, store *state.Store, c *fleet.Command, indexes []uint32) error {
	for released, all := range groupByReleaseStamp(store, c, indexes) {
		for some := range slices.Chunk(all, ticket.MaxReleased) {
			signed, err := l.d.cfg.SignRelease(c, released, some)
			if err != nil {
				return releaseError(err)
			}
			for _, index := range some {
				req := &rpc.ReleaseRequest{Release: signed}
				req.Trust = l.host(index).takeTrustUpdate(store)
				l.send(ctx, outcome{index: index, kind: orderRelease}, func(ctx context.Context) (*rpc.DeliverResponse, error) {
					return l.d.cfg.Release(ctx, c.Targets[index], req)
				})
			}
		}
	}
	return nil
}
