package statewriter

// This file turns entries into Raft proposals on the leader. Apply is the state machine's function
// that executes a committed entry, and it can reject the entry. An entry also needs a feature level,
// which every voter's release must support.
//
// To preview a change, the same code runs on a draft: a copy of the state machine that has no log.

import (
	"context"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// propose commits a signed entry and returns Apply's result. It first does a dry run, so that
// rejected requests do not use a log entry.
func (c *Control) propose(ctx context.Context, body entry.Body) (any, error) {
	c.addSource(ctx, body)
	log, err := entry.Encode(body)
	if err != nil {
		return nil, err
	}
	if c.cfg.FSM.IsDraft() {
		return c.cfg.FSM.ApplyDraft(body)
	}

	if err := c.checkLeaderClock(body); err != nil {
		return nil, err
	}
	if err := c.requireLevel(ctx, body.Kind().Level()); err != nil {
		return nil, err
	}

	if _, err := c.dryRun(ctx, body); err != nil {
		return nil, err
	}

	a, err := c.commitWithFailpoints(ctx, body, log)
	if err != nil {
		return nil, err
	}
	return a.Value, a.Err
}

// dryRun returns what Apply would return for an entry.
func (c *Control) dryRun(ctx context.Context, body entry.Body) (any, error) {
	a := c.cfg.FSM.Try(body)
	if a.Err == nil || c.cfg.FSM.IsDraft() { // a draft has no log to catch up with
		return a.Value, a.Err
	}

	// A rejection such as "target not found" is a read, and must reflect every acknowledged write.
	// A leader that was paused may not know what a newer leader has committed.
	index, err := c.cfg.Quorum.ReadIndex(ctx)
	if err != nil {
		return nil, err
	}
	if err := c.cfg.FSM.WaitApplied(ctx, index); err != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "this host has not caught up with the committed log: %w", err)
	}

	a = c.cfg.FSM.Try(body)
	return a.Value, a.Err
}

// resolveCommand returns the command that Apply would create, with its targets. After an error,
// the caller must not propose the entry: the state may change so that Apply accepts it unchecked.
func (c *Control) resolveCommand(ctx context.Context, e *entry.SendCommand) (*fleet.Command, error) {
	value, err := c.dryRun(ctx, e)
	if err != nil {
		return nil, err
	}
	cmd, ok := value.(*fleet.Command)
	if !ok {
		return nil, fmt.Errorf("apply returned %T, want %T", value, cmd)
	}
	return cmd, nil
}

// Propose commits the leader's own entries (results, mints, expirations), which need no
// operator signature.
func (c *Control) Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error) {
	if err := body.Check(); err != nil {
		return raftfsm.Answer{}, err
	}
	if err := c.cfg.Clock(); err != nil {
		return raftfsm.Answer{}, err
	}

	// requireLevel itself proposes the Features entry.
	if kind := body.Kind(); kind != entry.KindFeatures {
		if err := c.requireLevel(ctx, kind.Level()); err != nil {
			return raftfsm.Answer{}, err
		}
	}

	log, err := entry.Encode(body)
	if err != nil {
		return raftfsm.Answer{}, err
	}
	return c.commitWithFailpoints(ctx, body, log)
}

// commit appends an entry to the log, waits until it is committed, and returns the state
// machine's result. All proposals in this package go through it.
func (c *Control) commit(ctx context.Context, body entry.Body, log []byte) (raftfsm.Answer, error) {
	return c.cfg.Quorum.ProposeIf(ctx, log, c.finalCheck(ctx, body))
}

// commitWithFailpoints is like commit, but calls the test hook before and after.
func (c *Control) commitWithFailpoints(ctx context.Context, body entry.Body, log []byte) (raftfsm.Answer, error) {
	command, at := pointsOf(body)
	c.cfg.At.Reach(at.before, command)
	a, err := c.commit(ctx, body, log)
	if err == nil {
		c.cfg.At.Reach(at.after, command)
	}
	return a, err
}

// points are the failpoints before and after an entry is committed.
type points struct{ before, after failpoint.Point }

// pointsOf returns the command that an entry belongs to, and its failpoints.
func pointsOf(body entry.Body) (fleet.CommandID, points) {
	switch e := body.(type) {
	case *entry.SendCommand:
		return fleet.CommandID(e.ID), points{failpoint.Propose, failpoint.Committed}
	case *entry.Derive:
		return "", points{failpoint.Propose, failpoint.Committed}
	case *entry.Results:
		for _, row := range e.Rows {
			if row.State.Final() { // skip rows that only record acceptance
				return e.Command, points{failpoint.Decide, failpoint.Decided}
			}
		}
	}
	return "", points{}
}
