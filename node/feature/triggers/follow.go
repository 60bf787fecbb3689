package triggers

// The leader follows the audit trail, and starts runs for matching events.
//
// It reads each new line once. An event that matches a trigger becomes a candidate, whose run needs
// the signatures of other voters. Those may not have seen the change yet, so a candidate that cannot
// start waits and is retried. When it is older than maxAge, it is abandoned with a warning.
//
// A runbook is "armed" if it has triggers and is not paused.

import (
	"context"
	"errors"
	"slices"
	"time"

	"fleet/node/command/engine"
	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm/state"
)

const (
	readPause = 100 * time.Millisecond // batches the lines of several entries; also the pause after a refused run

	// Other voters can take a while to see a change. The pause before the next attempt doubles.
	minRetry   = time.Second
	maxRetry   = time.Minute
	maxWaiting = 1000 // events; the oldest is dropped first
)

// A candidate is an event that matches a trigger.
type candidate struct {
	key   rpc.EventKey
	event events.Event
	run   *engine.Triggered

	err      error // of the last attempt
	failures int
	retry    time.Time
}

// backOff schedules the next attempt.
func (c *candidate) backOff() {
	c.retry = time.Now().Add(sleep.Backoff{First: minRetry, Max: maxRetry}.After(c.failures))
	c.failures++
}

// trailReader is the leader's progress through the audit trail during one term.
type trailReader struct {
	*Triggers
	start   func(rpc.EventKey) error
	next    uint64 // the first line that is not read yet
	waiting []*candidate
}

// Lead starts runs until ctx is done.
func (t *Triggers) Lead(ctx context.Context) {
	reader := &trailReader{Triggers: t, start: t.cfg.Starter(ctx)}
	anyRunbook := func(*armed) bool { return true }
	t.runWhileNeeded(ctx, anyRunbook, reader.follow)
}

func (t *trailReader) follow(ctx context.Context) {
	// No position is stored, so a new leader reads all events that can still start a run.
	firstRecent := t.host.Trail().Seek(t.host.Stamp().Add(-maxAge))
	t.next = max(t.next, firstRecent)
	t.waiting = nil

	for {
		store := t.host.Store().Snapshot()
		grown := store.WatchAudit()
		if err := t.readNew(ctx, store); err != nil && ctx.Err() == nil {
			t.log.Warn("cannot read events for triggers", "err", err)
		}

		t.retryWaiting(ctx)

		var retry <-chan time.Time
		if len(t.waiting) > 0 {
			retry = time.After(minRetry)
		}
		select {
		case <-ctx.Done():
		case <-grown:
		case <-retry:
		case <-store.Abandoned():
		}
		if !sleep.For(ctx, readPause) {
			return
		}
	}
}

// retryWaiting makes another attempt at each event whose pause is over, and removes those that are done.
func (t *trailReader) retryWaiting(ctx context.Context) {
	var remaining []*candidate
	for _, c := range t.waiting {
		if time.Now().Before(c.retry) {
			remaining = append(remaining, c)
			continue
		}
		if done := t.attempt(ctx, c); !done {
			remaining = append(remaining, c)
		}
	}
	t.waiting = remaining
}

// readNew handles the lines that are not read yet. It skips those that this voter did not derive
// from the log itself, because it would refuse to sign their runs.
func (t *trailReader) readNew(ctx context.Context, store *state.Store) error {
	head := store.Audit()
	oldest := t.oldestUsableTime(store)
	first := max(t.next, t.host.Trail().DerivedFrom(head.Seq), store.TimeResets().Line()+1)

	// Each line gets one attempt. ReadConfirmed fails only when ctx ends: it omits the lines that
	// it cannot read, and lastLabelChanges reports the gap.
	t.next = head.Seq + 1

	// Events during a pause are skipped, not postponed.
	if store.PausedSince() != 0 {
		return nil
	}

	// Pausing a runbook or choosing its default version moves a label. changedAt has the line of each
	// runbook's last such change. After an error it is incomplete, but safe to use, because each voter
	// repeats this check before it signs.
	changedAt, labelsErr := t.lastLabelChanges(ctx, head, first)
	readers := t.readers(store)
	readErr := t.host.Trail().ReadConfirmed(ctx, first, head.Seq, head, func(seq uint64, line []byte) error {
		if auditformat.TimeOf(line) < oldest {
			return nil
		}
		for _, r := range readers {
			t.attemptLine(ctx, r, seq, line, changedAt)
		}
		return ctx.Err()
	})
	return errors.Join(labelsErr, readErr)
}

// oldestUsableTime returns the time before which events cannot start runs, because they are older than
// maxAge or precede the end of a fleet-wide pause. It has the format of audit lines, which sorts as text.
func (t *trailReader) oldestUsableTime(store *state.Store) string {
	ageLimit := t.host.Stamp().Add(-maxAge).UnixNano()
	cutoff := max(ageLimit, store.ResumedAt())
	return time.Unix(0, cutoff).UTC().Format(fleet.AuditTimeLayout)
}

// attemptLine makes the first attempt at each of r's runbooks that the line with the number seq triggers.
func (t *trailReader) attemptLine(ctx context.Context, r *reader, seq uint64, line []byte, changedAt map[string]uint64) {
	found, err := r.candidates(line) // those found before an error still count
	if err != nil {
		t.log.Warn("cannot read an event for triggers", "line", seq, "err", err)
	}

	for _, c := range found {
		if seq <= changedAt[c.key.Runbook] {
			continue // the runbook was resumed, or got its default version, after the event
		}
		if done := t.attempt(ctx, c); !done {
			t.retryLater(c)
		}
	}
}

// A reader matches audit lines against the runbooks of one owner. Triggers see only the events that
// their owner may read, so each line is converted to events once for each owner.
type reader struct {
	owner    fleet.OperatorName
	visible  func(line []byte) ([]events.Event, error)
	runbooks []*armed
}

func (t *trailReader) readers(store *state.Store) (all []*reader) {
	for _, a := range t.armedRunbooks(store.View) {
		owner, err := store.ActiveOwner(a.version, t.host.Stamp().UnixNano())
		if err != nil {
			continue // package coverage warns about it
		}

		i := slices.IndexFunc(all, func(r *reader) bool { return r.owner == owner.Name })
		if i < 0 {
			i = len(all)
			all = append(all, &reader{owner: owner.Name, visible: t.cfg.Visible(store, owner)})
		}
		all[i].runbooks = append(all[i].runbooks, a)
	}
	return all
}

// candidates returns the events of a line that match a trigger. With an error, it returns those
// that it has found so far.
func (r *reader) candidates(line []byte) (found []*candidate, _ error) {
	list, renderErr := r.visible(line)
	for i, e := range list {
		s, err := newSubject(e)
		if err != nil {
			return found, err
		}
		for _, a := range r.runbooks {
			if run := a.match(s); run != nil {
				key := rpc.EventKey{Runbook: a.name, Line: e.Record.Seq, Index: uint32(i)}
				found = append(found, &candidate{key: key, event: e, run: run})
			}
		}
	}
	return found, renderErr
}

func (t *trailReader) retryLater(c *candidate) {
	if len(t.waiting) == maxWaiting {
		t.abandon(t.waiting[0])
		t.waiting = slices.Delete(t.waiting, 0, 1)
	}
	t.waiting = append(t.waiting, c)
}

// attempt tries to start the run of an event, and reports whether nothing is left to do. The
// checks that need no signature come first, so that a burst of events is cheap.
func (t *trailReader) attempt(ctx context.Context, c *candidate) (done bool) {
	v := t.host.Store().Snapshot().View
	stamp := t.host.Stamp()
	input := engine.Input{Trigger: c.run, Time: t.host.Now().UnixNano(), Stamp: stamp.UnixNano()}
	due, queued, coveredBy := engine.TriggerDue(v, input)

	if coveredBy != "" {
		t.noteCovered(c, coveredBy)
	}
	if ctx.Err() != nil || !due {
		return true
	}

	expired := stamp.Sub(timeOf(c.event.Record)) > maxAge
	failedBefore := c.err != nil
	switch {
	case queued && expired:
		c.err = engine.ErrQueued
		t.abandon(c)
		return true
	case queued: // the event must wait for an earlier run to end
		c.backOff()
		return false
	case failedBefore && expired:
		t.abandon(c)
		return true
	}

	c.err = t.confirmAndStart(ctx, v, c)
	if c.err == nil {
		return true
	}

	t.log.Debug("an event has not started its runbook", "name", c.key.Runbook, "event", c.event.ID, "err", c.err)
	c.backOff()
	return errors.Is(c.err, errNever)
}

// noteCovered records in the audit trail that another run already covers an event.
func (t *trailReader) noteCovered(c *candidate, executionID string) {
	// That line is an event too, and must not cause another such line.
	if c.event.Record.Action == fleet.ActionEventCovered {
		return
	}
	t.cfg.Note(fleet.Activity{
		Kind:   fleet.AuditEvent,
		Action: fleet.ActionEventCovered,
		Target: c.key.Runbook,
		Detail: map[string]string{"Event": c.event.ID, "Execution": executionID},
	})
}

// confirmAndStart starts the run of an event, if this voter can confirm the event.
func (t *trailReader) confirmAndStart(ctx context.Context, v state.View, c *candidate) error {
	if err := t.confirm(ctx, v, &c.event); err != nil {
		return err
	}
	if err := t.start(c.key); err != nil {
		sleep.For(ctx, readPause) // limits the rate of requests that the voters refuse
		return err
	}
	return nil
}
