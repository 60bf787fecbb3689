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
func (w *Writer) propose(ctx context.Context, body entry.Body) (any, error) {
	addSource(ctx, body)
	log, err := entry.Encode(body)
	if err != nil {
		return nil, err
	}
	if w.cfg.FSM.IsDraft() {
		return w.cfg.FSM.ApplyDraft(body)
	}

	if err := w.checkLeaderClock(body); err != nil {
		return nil, err
	}
	if err := w.requireLevel(ctx, body.Kind().Level()); err != nil {
		return nil, err
	}

	if _, err := w.dryRun(ctx, body); err != nil {
		return nil, err
	}

	a, err := w.commitWithFailpoints(ctx, body, log)
	if err != nil {
		return nil, err
	}
	return a.Value, a.Err
}

// dryRun returns what Apply would return for an entry.
func (w *Writer) dryRun(ctx context.Context, body entry.Body) (any, error) {
	a := w.cfg.FSM.Try(body)
	if a.Err == nil || w.cfg.FSM.IsDraft() { // a draft has no log to catch up with
		return a.Value, a.Err
	}

	// A rejection such as "target not found" is a read, and must reflect every acknowledged write.
	// A leader that was paused may not know what a newer leader has committed.
	index, err := w.cfg.Quorum.ReadIndex(ctx)
	if err != nil {
		return nil, err
	}
	if err := w.cfg.FSM.WaitApplied(ctx, index); err != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "this host has not caught up with the committed log: %w", err)
	}

	a = w.cfg.FSM.Try(body)
	return a.Value, a.Err
}

// resolveCommand returns the command that Apply would create, with its targets. After an error,
// the caller must not propose the entry: the state may change so that Apply accepts it unchecked.
func (w *Writer) resolveCommand(ctx context.Context, e *entry.SendCommand) (*fleet.Command, error) {
	value, err := w.dryRun(ctx, e)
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
func (w *Writer) Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error) {
	if err := body.Check(); err != nil {
		return raftfsm.Answer{}, err
	}
	if err := w.cfg.Clock(); err != nil {
		return raftfsm.Answer{}, err
	}

	// These two entries bring a fleet to the level that all others need.
	if kind := body.Kind(); kind != entry.KindGenesis && kind != entry.KindFeatures {
		if err := w.requireLevel(ctx, max(kind.Level(), entry.MinLevel)); err != nil {
			return raftfsm.Answer{}, err
		}
	}

	log, err := entry.Encode(body)
	if err != nil {
		return raftfsm.Answer{}, err
	}
	return w.commitWithFailpoints(ctx, body, log)
}

// commit appends an entry to the log, waits until it is committed, and returns the state
// machine's result. All proposals in this package go through it.
func (w *Writer) commit(ctx context.Context, body entry.Body, log []byte) (raftfsm.Answer, error) {
	return w.cfg.Quorum.ProposeIf(ctx, log, w.finalCheck(ctx, body))
}

// commitWithFailpoints is like commit, but calls the test hook before and after.
func (w *Writer) commitWithFailpoints(ctx context.Context, body entry.Body, log []byte) (raftfsm.Answer, error) {
	command, at := pointsOf(body)
	w.cfg.At.Reach(at.before, command)
	a, err := w.commit(ctx, body, log)
	if err == nil {
		w.cfg.At.Reach(at.after, command)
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
