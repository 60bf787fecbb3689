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

// follower is the leader's progress through the audit trail during one term. It is not a Raft follower.
type follower struct {
	*Triggers
	start   func(rpc.EventKey) error
	next    uint64 // the first line that is not read yet
	waiting []*candidate
}

// Lead starts runs until ctx is done.
func (t *Triggers) Lead(ctx context.Context) {
	f := &follower{Triggers: t, start: t.cfg.Starter(ctx)}
	anyRunbook := func(*armed) bool { return true }
	t.runWhileNeeded(ctx, anyRunbook, f.follow)
}

func (f *follower) follow(ctx context.Context) {
	// No position is stored, so a new leader reads all events that can still start a run.
	firstRecent := f.host.Trail().Seek(f.host.Stamp().Add(-maxAge))
	f.next = max(f.next, firstRecent)
	f.waiting = nil

	for {
		store := f.host.Store().Snapshot()
		grown := store.WatchAudit()
		if err := f.readNew(ctx, store); err != nil && ctx.Err() == nil {
			f.log.Warn("cannot read events for triggers", "err", err)
		}

		f.retryWaiting(ctx)

		var retry <-chan time.Time
		if len(f.waiting) > 0 {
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
func (f *follower) retryWaiting(ctx context.Context) {
	var remaining []*candidate
	for _, c := range f.waiting {
		if time.Now().Before(c.retry) {
			remaining = append(remaining, c)
			continue
		}
		if done := f.attempt(ctx, c); !done {
			remaining = append(remaining, c)
		}
	}
	f.waiting = remaining
}

// readNew handles the lines that are not read yet. It skips those that this voter did not derive
// from the log itself, because it would refuse to sign their runs.
func (f *follower) readNew(ctx context.Context, store *state.Store) error {
	head := store.Audit()
	oldest := f.oldestUsableTime(store)
	first := max(f.next, f.host.Trail().DerivedFrom(head.Seq), store.TimeResets().Line()+1)

	// Each line gets one attempt. ReadConfirmed fails only when ctx ends: it omits the lines that
	// it cannot read, and lastLabelChanges reports the gap.
	f.next = head.Seq + 1

	// Events during a pause are skipped, not postponed.
	if store.PausedSince() != 0 {
		return nil
	}

	// Pausing a runbook or choosing its default version moves a label. changedAt has the line of each
	// runbook's last such change. After an error it is incomplete, but safe to use, because each voter
	// repeats this check before it signs.
	changedAt, labelsErr := f.lastLabelChanges(ctx, head, first)
	readers := f.readers(store)
	readErr := f.host.Trail().ReadConfirmed(ctx, first, head.Seq, head, func(seq uint64, line []byte) error {
		if auditformat.TimeOf(line) < oldest {
			return nil
		}
		for _, r := range readers {
			f.attemptLine(ctx, r, seq, line, changedAt)
		}
		return ctx.Err()
	})
	return errors.Join(labelsErr, readErr)
}

// oldestUsableTime returns the time before which events cannot start runs, because they are older than
// maxAge or precede the end of a fleet-wide pause. It has the format of audit lines, which sorts as text.
func (f *follower) oldestUsableTime(store *state.Store) string {
	ageLimit := f.host.Stamp().Add(-maxAge).UnixNano()
	cutoff := max(ageLimit, store.ResumedAt())
	return time.Unix(0, cutoff).UTC().Format(fleet.AuditTimeLayout)
}

// attemptLine makes the first attempt at each of r's runbooks that the line with the number seq triggers.
func (f *follower) attemptLine(ctx context.Context, r *reader, seq uint64, line []byte, changedAt map[string]uint64) {
	found, err := r.candidates(line) // those found before an error still count
	if err != nil {
		f.log.Warn("cannot read an event for triggers", "line", seq, "err", err)
	}

	for _, c := range found {
		if seq <= changedAt[c.key.Runbook] {
			continue // the runbook was resumed, or got its default version, after the event
		}
		if done := f.attempt(ctx, c); !done {
			f.retryLater(c)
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

func (f *follower) readers(store *state.Store) (all []*reader) {
	for _, a := range f.armedRunbooks(store.View) {
		owner, err := store.ActiveOwner(a.version, f.host.Stamp().UnixNano())
		if err != nil {
			continue // package coverage warns about it
		}

		i := slices.IndexFunc(all, func(r *reader) bool { return r.owner == owner.Name })
		if i < 0 {
			i = len(all)
			all = append(all, &reader{owner: owner.Name, visible: f.cfg.Visible(store, owner)})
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

func (f *follower) retryLater(c *candidate) {
	if len(f.waiting) == maxWaiting {
		f.abandon(f.waiting[0])
		f.waiting = slices.Delete(f.waiting, 0, 1)
	}
	f.waiting = append(f.waiting, c)
}

// attempt tries to start the run of an event, and reports whether nothing is left to do. The
// checks that need no signature come first, so that a burst of events is cheap.
func (f *follower) attempt(ctx context.Context, c *candidate) (done bool) {
	v := f.host.Store().Snapshot().View
	stamp := f.host.Stamp()
	input := engine.Input{Trigger: c.run, Time: f.host.Now().UnixNano(), Stamp: stamp.UnixNano()}
	due, queued, coveredBy := engine.TriggerDue(v, input)

	if coveredBy != "" {
		f.noteCovered(c, coveredBy)
	}
	if ctx.Err() != nil || !due {
		return true
	}

	expired := stamp.Sub(timeOf(c.event.Record)) > maxAge
	failedBefore := c.err != nil
	switch {
	case queued && expired:
		c.err = engine.ErrQueued
		f.abandon(c)
		return true
	case queued: // the event must wait for an earlier run to end
		c.backOff()
		return false
	case failedBefore && expired:
		f.abandon(c)
		return true
	}

	c.err = f.confirmAndStart(ctx, v, c)
	if c.err == nil {
		return true
	}

	f.log.Debug("an event has not started its runbook", "name", c.key.Runbook, "event", c.event.ID, "err", c.err)
	c.backOff()
	return errors.Is(c.err, errNever)
}

// noteCovered records in the audit trail that another run already covers an event.
func (f *follower) noteCovered(c *candidate, executionID string) {
	// That line is an event too, and must not cause another such line.
	if c.event.Record.Action == fleet.ActionEventCovered {
		return
	}
	f.cfg.Note(fleet.Activity{
		Kind:   fleet.AuditEvent,
		Action: fleet.ActionEventCovered,
		Target: c.key.Runbook,
		Detail: map[string]string{"Event": c.event.ID, "Execution": executionID},
	})
}

// confirmAndStart starts the run of an event, if this voter can confirm the event.
func (f *follower) confirmAndStart(ctx context.Context, v state.View, c *candidate) error {
	if err := f.confirm(ctx, v, &c.event); err != nil {
		return err
	}
	if err := f.start(c.key); err != nil {
		sleep.For(ctx, readPause) // limits the rate of requests that the voters refuse
		return err
	}
	return nil
}
