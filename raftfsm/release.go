package raftfsm

// This file implements rate control. A "staged" command is delivered to all of its targets, but
// each waits in the state Staged until a Release entry gives it a concurrency slot. The target holds
// that slot until its result is final. The time for which it may do so is its "turn".
//
// An invocation is the row of one target. A command's rows are stored in shards of fleet.ShardSize.
// Readers share the shards, so an update copies one, changes rows with change.move, and stores the copy
// with change.put. Times are in Unix nanoseconds.

import (
	"fmt"
	"math/bits"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// lastStartDeadline returns the start deadline for the last target of a staged command. It allows every
// earlier batch the longest time that an unresponsive host can hold a concurrency slot, up to
// entry.MaxDeliverySeconds in total.
func lastStartDeadline(c *fleet.Command) int64 {
	concurrency, _ := c.Limits()
	batches := (len(c.Targets) + concurrency - 1) / concurrency
	rampUp := bits.Len(uint(concurrency)) // extra batches, while the batch size doubles up to the limit
	turns := int64(batches + rampUp)

	// In one turn, a host may use up both timeouts, and the allowances for reporting and clock skew.
	timeouts := time.Duration(c.DeliverySeconds+c.ExecutionSeconds) * time.Second
	longestTurn := int64(timeouts + entry.ExpiryGrace + entry.Skew)

	const limit = int64(entry.MaxDeliverySeconds * time.Second)
	if turns > limit/longestTurn { // divide, because the product could overflow
		return c.Created + limit
	}
	delivery := int64(c.DeliverySeconds) * int64(time.Second)
	return c.Created + min(limit, delivery+turns*longestTurn)
}

// applyRelease allows targets of a staged command to start. It enforces MaxConcurrency and
// MaxErrors regardless of what the leader proposes: a slot is freed only when its holder's
// result is committed, and nothing is released after too many errors.
func applyRelease(s *step, e *entry.Release) (any, error) {
	s.setTime(e.Stamp)
	c, err := s.command(e.Command, e.Attempt)
	if err != nil {
		return nil, err
	}

	concurrency, _ := c.Limits()
	last := e.Indexes[len(e.Indexes)-1] // e.Check requires a sorted list that is not empty
	switch {
	case !c.Open():
		return nil, fleet.Errorf(fleet.Conflict, "command %s has finished", c.ID)
	case !c.Staged():
		return nil, fleet.Errorf(fleet.Conflict, "command %s has no rate control, so no target is waiting", c.ID)
	case c.Stopped():
		return nil, fleet.Errorf(fleet.Conflict, "command %s starts no more targets: %d targets failed", c.ID, c.Failures())
	case s.stamp >= c.NotAfter:
		return nil, fleet.Errorf(fleet.Expired, "command %s missed its start deadline of %s", c.ID, formatTime(c.NotAfter))
	case uint64(last) >= uint64(len(c.Targets)):
		return nil, fleet.Errorf(fleet.Invalid, "command %s has %d targets, so index %d is out of range", c.ID, len(c.Targets), last)
	case e.Renew:
		return s.renewReleases(c, e.Indexes)
	case c.Held()+len(e.Indexes) > concurrency:
		return nil, fleet.Errorf(fleet.Conflict, "command %s is running on %d targets, and %d more would exceed its limit of %d",
			c.ID, c.Held(), len(e.Indexes), concurrency)
	}
	for _, index := range e.Indexes {
		if row := s.Invocation(c.ID, index); row.State != fleet.Staged {
			return nil, fleet.Errorf(fleet.Conflict, "target %d of command %s is %s, not waiting to start", index, c.ID, row.State)
		}
	}
	return s.startTurns(c, e.Indexes), nil
}

// renewReleases restarts the turns of released targets. It skips those that have started or ended
// since the leader proposed it.
func (s *step) renewReleases(c *fleet.Command, targets []uint32) (any, error) {
	if !ToleratesDelay(s.View, c) {
		return nil, fleet.Errorf(fleet.Conflict, "the releases of command %s cannot be renewed", c.ID)
	}

	var released []uint32
	for _, index := range targets {
		if s.Invocation(c.ID, index).State == fleet.Released {
			released = append(released, index)
		}
	}
	return s.startTurns(c, released), nil
}

// startTurns marks targets as released now, and returns the updated command.
func (s *step) startTurns(c *fleet.Command, targets []uint32) *fleet.Command {
	changed := s.beginCommandChange(c)
	for _, indexes := range groupByShard(targets) {
		shard := indexes[0] / fleet.ShardSize
		rows := slices.Clone(s.Shard(c.ID, shard))
		for _, index := range indexes {
			row := &rows[index%fleet.ShardSize]
			next := *row
			next.State = fleet.Released
			next.Released = s.stamp
			changed.move(row, next)
		}
		changed.put(shard, rows)
	}
	return changed.finish()
}

// groupByShard splits sorted target indexes at the boundaries of shards. With 256 rows in a shard,
// [3 7 300] becomes [[3 7] [300]].
func groupByShard(indexes []uint32) (groups [][]uint32) {
	start := 0
	for i, index := range indexes {
		isLast := i == len(indexes)-1
		if isLast || indexes[i+1]/fleet.ShardSize != index/fleet.ShardSize {
			groups = append(groups, indexes[start:i+1])
			start = i + 1
		}
	}
	return groups
}

// terminateUnreleased terminates the unreleased targets once MaxErrors is exceeded; none of them has been
// told to start. A released target may have started, so it keeps its slot until its host
// reports, but is no longer sent the order to start.
func (ch *change) terminateUnreleased() {
	c := &ch.command
	if !c.Stopped() || c.Count(fleet.Pending, fleet.Staged) == 0 {
		return
	}

	for n := range shardCount(c) {
		rows := slices.Clone(ch.s.Shard(c.ID, n))
		for i := range rows {
			if row := &rows[i]; row.State == fleet.Pending || row.State == fleet.Staged {
				ch.move(row, skippedInvocation(c, row.Index))
			}
		}
		ch.put(n, rows)
	}
}

// skippedInvocation returns the final row for a target that was skipped because MaxErrors was exceeded.
func skippedInvocation(c *fleet.Command, index uint32) fleet.Invocation {
	// Released targets that never reported a result also count as failures. If there are any, use the
	// message that mentions them.
	format := reasonNotReleased
	if c.Silent > 0 {
		format = reasonNotReleased2
	}
	reason := fmt.Sprintf(format, c.Failures(), c.MaxErrors)

	const noExitCode = -1
	return fleet.Invocation{Index: index, State: fleet.Terminated, Code: noExitCode, Reason: reason}
}

// checkRateControl verifies that a snapshot's invocations obey the command's rate control:
// every slot holder was released, and the concurrency limit is respected.
func (r *restorer) checkRateControl(c *fleet.Command) error {
	for _, row := range r.step.Invocations(c.ID) {
		if !releaseConsistent(c, &row) {
			return fmt.Errorf("target %d of command %s has state %s, which is inconsistent with its release time %d",
				row.Index, c.ID, row.State, row.Released)
		}
	}

	if concurrency, _ := c.Limits(); c.Staged() && c.Held() > concurrency {
		return fmt.Errorf("command %s is running on %d targets, over its limit of %d", c.ID, c.Held(), concurrency)
	}
	if c.Stopped() && c.Count(fleet.Pending, fleet.Staged) > 0 {
		return fmt.Errorf("command %s has waiting targets that can never start", c.ID)
	}
	return nil
}

// releaseConsistent reports whether an invocation's release time is possible in its state.
func releaseConsistent(c *fleet.Command, row *fleet.Invocation) bool {
	released := row.Released != 0
	if !c.Staged() {
		// Without rate control, targets neither wait for a slot nor get one.
		return !released && row.State != fleet.Staged && row.State != fleet.Released
	}

	inTime := c.Created <= row.Released && row.Released < c.NotAfter
	if released && !inTime {
		return false
	}

	// A target can finish with or without a release. Until then, it has a slot only if it was released.
	if row.State.Final() {
		return true
	}
	holdsSlot := row.State.Holds()
	return holdsSlot == released
}
