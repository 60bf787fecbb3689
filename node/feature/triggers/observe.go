package triggers

// A trigger starts a runbook only if enough voters sign the run. The leader could be compromised,
// so it sends them only a key: a runbook's name, the number of an audit line, and the position of
// the event among those of that line. Each voter then rebuilds the event from its own audit trail,
// matches it against the triggers, and checks the evidence for it.
//
// Errors from errPermanent are permanent. After any other, a later attempt can succeed.

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// Observe returns the run that an event asks for, if this voter can confirm the event.
func (t *Triggers) Observe(ctx context.Context, store *state.Store, key rpc.EventKey) (*engine.Triggered, error) {
	runbooks := t.armedRunbooks(store.View)
	head := store.Audit()
	i := slices.IndexFunc(runbooks, func(a *armed) bool { return a.name == key.Runbook })
	if i < 0 {
		return nil, errPermanent("runbook %.140q is paused or has no triggers", key.Runbook)
	}
	target := runbooks[i]

	// Lines before DerivedFrom may be copies, which only the voter that sent them vouches for.
	if key.Line < t.host.Trail().DerivedFrom(head.Seq) || key.Line > head.Seq {
		return nil, errPermanent("this voter did not derive audit line %d from the log", key.Line)
	}

	owner, err := store.ActiveOwner(target.version, t.host.Stamp().UnixNano())
	if err != nil {
		return nil, err
	}
	event, err := t.readEvent(ctx, store, head, owner, key)
	if err != nil {
		return nil, err
	}

	var run *engine.Triggered
	if event != nil {
		run = target.match(event)
	}
	if run == nil {
		return nil, errPermanent("event %d of audit line %d matches no trigger of runbook %s", key.Index, key.Line, key.Runbook)
	}

	if err := t.confirm(ctx, store.View, &event.Event); err != nil {
		return nil, err
	}

	// The triggers that are in effect now must also have been in effect at the time of the event.
	changedAt, err := t.lastLabelChanges(ctx, head, key.Line)
	if err != nil {
		return nil, err
	}
	if changedAt[key.Runbook] != 0 {
		return nil, errPermanent("runbook %s was resumed, or got its default version, after the event", key.Runbook)
	}
	return run, nil
}

// readEvent returns the event that a key refers to, or nil if its line has no such event. The key's
// index counts only the events that the runbook's owner may read.
func (t *Triggers) readEvent(ctx context.Context, store *state.Store, head state.Audit, owner *fleet.Operator, key rpc.EventKey) (*subject, error) {
	var event *subject
	err := t.read(ctx, head, key.Line, key.Line, func(_ uint64, line []byte) error {
		eventsOf := t.cfg.Visible(store, owner)
		visible, err := eventsOf(line)
		if err != nil {
			return err
		}
		if uint64(key.Index) >= uint64(len(visible)) {
			return nil
		}
		event, err = newSubject(visible[key.Index])
		return err
	})
	return event, err
}

// read passes the audit lines from first to last to a callback, and fails if one is missing.
func (t *Triggers) read(ctx context.Context, head state.Audit, first, last uint64, each func(seq uint64, line []byte) error) error {
	next := first
	err := t.host.Trail().ReadConfirmed(ctx, first, last, head, func(seq uint64, line []byte) error {
		if seq != next {
			return nil // after a gap, which is reported below
		}
		next++
		return each(seq, line)
	})
	if err == nil && next <= last {
		err = fleet.Errorf(fleet.Unavailable, "this voter lacks audit line %d", next)
	}
	return err
}

// search passes the audit records from first to last that contain text to a callback.
func (t *Triggers) search(ctx context.Context, head state.Audit, first, last uint64, text string, each func(*fleet.AuditRecord) error) error {
	wanted := []byte(text)
	return t.read(ctx, head, first, last, func(_ uint64, line []byte) error {
		if !bytes.Contains(line, wanted) {
			return nil
		}
		r := new(fleet.AuditRecord)
		if err := json.Unmarshal(line, r); err != nil {
			return err
		}
		return each(r)
	})
}

// lastLabelChanges returns, for each runbook, the sequence number of the latest audit line that
// paused it, resumed it or set its default version. It searches the trail starting at line
// first, because the state does not record when a label was removed. With an error, it returns
// what it has found so far.
func (t *Triggers) lastLabelChanges(ctx context.Context, head state.Audit, first uint64) (map[string]uint64, error) {
	const action = "Define" + fleet.RunbookType
	lines := map[string]uint64{}
	err := t.search(ctx, head, first, head.Seq, action, func(r *fleet.AuditRecord) error {
		fromOneVoter := r.Voter != "" // such a line does not prove a committed change
		if fromOneVoter || r.Action != action {
			return nil
		}

		for change := range strings.SplitSeq(r.Detail["Labels"], ",") {
			label, _, _ := strings.Cut(change, "=")
			if label == fleet.PausedLabel || label == fleet.DefaultLabel {
				lines[r.Target] = r.Seq
			}
		}
		return nil
	})
	return lines, err
}
