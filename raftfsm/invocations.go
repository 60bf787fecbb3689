package raftfsm

// This file applies the results that hosts report for a command.
//
// A command has one invocation row for each target host. The rows are stored in shards of
// fleet.ShardSize, and the command counts how many are in each state. A row normally moves like this:
//
//	without rate control:  Pending -> InProgress -> a final state
//	with rate control:     Pending -> Staged -> Released -> InProgress -> a final state
//
// A Staged host has accepted the command, and waits until the leader releases it.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// applyResults applies the results that hosts reported. Final rows never change: a late result is
// ignored, and the current row is returned so that the sender stops retrying.
func applyResults(s *step, e *entry.Results) (any, error) {
	s.setTime(e.Stamp)
	c, err := s.command(e.Command, e.Attempt)
	if err != nil {
		return nil, err
	}
	// The rows are sorted, so the last one has the highest index.
	if last := e.Rows[len(e.Rows)-1].Index; uint64(last) >= uint64(len(c.Targets)) {
		return nil, fleet.Errorf(fleet.Invalid, "command %s has %d targets, so index %d is out of range", c.ID, len(c.Targets), last)
	}
	if c.History != nil {
		return []fleet.Invocation(nil), nil // archived, so every row is final
	}

	rows := slices.Clone(s.Shard(c.ID, e.Shard()))
	changed := s.beginCommandChange(c)
	current := make([]fleet.Invocation, 0, len(e.Rows))
	for _, reported := range e.Rows {
		row := &rows[reported.Index%fleet.ShardSize]
		changed.applyReport(c, row, reported)
		current = append(current, *row)
	}

	changed.put(e.Shard(), rows)
	changed.finish()
	return current, nil
}

// applyReport updates a row from its host's report. c is the command as it was before this entry.
func (ch *change) applyReport(c *fleet.Command, row *fleet.Invocation, reported fleet.Invocation) {
	if row.State.Final() {
		return // a late or repeated result
	}

	// Once a command has exceeded MaxErrors, released hosts are told not to start. They report that
	// as Cancelled, although no operator canceled the command.
	canceledBeforeStart := row.State == fleet.Released && reported.State == fleet.Cancelled && reported.Started == 0
	if canceledBeforeStart && c.Stopped() {
		ch.move(row, skippedInvocation(c, row.Index))
		return
	}
	if reported.State.Final() {
		ch.move(row, reported)
		return
	}

	// This is a progress report. Hear allows only valid transitions, and preserves a pending cancel.
	if next := c.Hear(row.State, reported.State); next != row.State {
		reported.State = next
		ch.move(row, reported)
	}
}

// shardCount returns the number of shards that hold a command's invocations.
func shardCount(c *fleet.Command) uint32 {
	return uint32((len(c.Targets) + fleet.ShardSize - 1) / fleet.ShardSize)
}

// change accumulates updates to a command and its invocation rows. For each shard, call move on a
// copy of its rows, and then put. Call finish after the last shard.
type change struct {
	s       *step
	command fleet.Command
	moved   int  // rows changed since the last put
	stored  bool // whether any shard was stored
}

// beginCommandChange starts a change on a copy of c, because stored rows are immutable.
func (s *step) beginCommandChange(c *fleet.Command) *change {
	ch := &change{s: s, command: *c}
	ch.command.Counts = slices.Clone(c.Counts)
	return ch
}

// moveRows gives each row of a command the state that next returns for it, and reports
// whether any changed.
func (s *step) moveRows(c *fleet.Command, next func(fleet.Invocation) fleet.Invocation) bool {
	changed := s.beginCommandChange(c)
	for n := range shardCount(c) {
		rows := slices.Clone(s.Shard(c.ID, n))
		for i := range rows {
			if moved := next(rows[i]); moved.State != rows[i].State {
				changed.move(&rows[i], moved)
			}
		}
		changed.put(n, rows)
	}
	changed.finish()
	return changed.stored
}

// move replaces a row with next and updates the counts. It preserves the release time.
func (ch *change) move(row *fleet.Invocation, next fleet.Invocation) {
	next.Released = max(next.Released, row.Released)
	adjustStateCount(&ch.command, row.State, -1)
	adjustStateCount(&ch.command, next.State, +1)

	*row = next
	if row.State.Final() {
		row.Decided = ch.s.index
	}
	if unresponsive(row) {
		ch.command.Silent++
	}
	ch.moved++
}

// put stores a shard if any of its rows changed.
func (ch *change) put(n uint32, rows []fleet.Invocation) {
	if ch.moved > 0 {
		ch.s.PutShard(&state.Shard{Command: ch.command.ID, N: n, Rows: rows})
		ch.stored = true
		ch.moved = 0
	}
}

// finish stores the command if any row changed. It first terminates the waiting targets if
// MaxErrors is now exceeded, and marks the command ended if all rows are final.
func (ch *change) finish() *fleet.Command {
	c := &ch.command
	if !ch.stored {
		return ch.s.Command(c.ID)
	}

	ch.terminateUnreleased()
	if c.Unfinished() == 0 {
		c.Ended = ch.s.stamp
	}
	c.Index = ch.s.index
	ch.s.PutCommand(c)
	return c
}

// adjustStateCount adjusts the number of a command's invocations that are in a state.
func adjustStateCount(c *fleet.Command, s fleet.InvocationState, by int) {
	for len(c.Counts) <= int(s) {
		c.Counts = append(c.Counts, 0)
	}
	c.Counts[s] = uint32(int(c.Counts[s]) + by)
}

// explain gives a reason to a row that the state machine ends. Older voters do not store its code.
func (s *step) explain(row *fleet.Invocation, code fleet.ReasonCode, reason string) {
	row.Reason = reason
	if code != "" && s.Features() >= reasonCodesLevel {
		row.ReasonCodes = []fleet.ReasonCode{code}
	}
}
