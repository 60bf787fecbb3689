package triggers

// What a voter does before it signs the run of an event.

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
	all := t.armed(store.View)
	head := store.Audit()
	i := slices.IndexFunc(all, func(a *armed) bool { return a.name == key.Runbook })
	if i < 0 {
		return nil, never("runbook %.140q is paused or has no triggers", key.Runbook)
	}
	if key.Line < t.host.Trail().DerivedFrom(head.Seq) || key.Line > head.Seq {
		return nil, never("this voter did not derive audit line %d from the log", key.Line)
	}
	owner, err := store.ActiveOwner(all[i].version, t.host.Stamp().UnixNano())
	if err != nil {
		return nil, err
	}

	// The leader sends only a key, so the event comes from this voter's own trail.
	var s *subject
	err = t.read(ctx, head, key.Line, key.Line, func(_ uint64, line []byte) error {
		list, err := t.cfg.Visible(store, owner)(line)
		if err == nil && uint64(key.Index) < uint64(len(list)) {
			s, err = newSubject(list[key.Index])
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	var run *engine.Triggered
	if s != nil {
		run = all[i].match(s)
	}
	if run == nil {
		return nil, never("event %d of audit line %d matches no trigger of runbook %s", key.Index, key.Line, key.Runbook)
	}

	if err := t.confirm(ctx, store.View, &s.Event); err != nil {
		return nil, err
	}
	relabelled, err := t.relabelled(ctx, head, key.Line)
	if err != nil {
		return nil, err
	}
	if relabelled[key.Runbook] != 0 {
		return nil, never("runbook %s was resumed, or got its default version, after the event", key.Runbook)
	}
	return run, nil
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

// relabelled returns, for each runbook, the sequence number of the latest audit line that
// paused it, resumed it or set its default version. It searches the trail starting at line
// first, because the state does not record when a label was removed.
func (t *Triggers) relabelled(ctx context.Context, head state.Audit, first uint64) (map[string]uint64, error) {
	const action = "Define" + fleet.RunbookType
	lines := map[string]uint64{}
	return lines, t.search(ctx, head, first, head.Seq, action, func(r *fleet.AuditRecord) error {
		if r.Voter != "" || r.Action != action {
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
}
