package events

// The Raft log does not record that a host is offline or that "fleet status" shows a warning. The
// leader therefore polls for both, and reports when each problem starts and ends.
//
// A problem that has been reported is stored as a condition: a key and value in the replicated state,
// which keeps a new leader from reporting it again. Each poll compares what it observes with the
// conditions. A difference goes to a debouncer, with the time for which it must persist. Once it has,
// the leader commits a note, which adds a line to the audit trail and sets or deletes the condition.
// The comparisons are in watchhosts.go and watchwarnings.go.

import (
	"context"
	"log/slog"
	"maps"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/shorten"
	"fleet/node/lib/sleep"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Observation is what "fleet status" would show an administrator.
type Observation struct {
	Offline  map[fleet.NodeID]time.Time // with the last heartbeat; zero if no voter has had one
	Warnings []Warning
	Time     time.Time // the wall clock, by which silences end
}

// Condition keys are "lost/HOST" and "warning/CODE/HOST-OR-HASH". The value is a mark,
// followed for a warning by the start of its message.
const (
	lostPrefix    = "lost/"
	warningPrefix = "warning/"

	markRaised   = "raised:"
	markFlapping = "flapping:"
	markStanding = "standing-" // followed by a hash of the message, and a colon
)

// Times, in thirds of the heartbeat interval. By default that unit is 5 seconds.
const (
	idlePoll = 6 // interval between observations
	busyPoll = 2 // interval while a change is about to be reported

	settle      = 4   // how long a host must stay offline or online; more than the spread of heartbeats
	longestHold = 4   // longest extra wait to batch further hosts
	raiseAfter  = 12  // how long a warning must persist before it is reported
	clearAfter  = 24  // how long a warning must be absent before it is cleared
	lingerAfter = 60  // replaces raiseAfter for a warning that may be left over from a voter's outage
	warmUp      = 12  // until a new leader has heard from all hosts
	gracePeriod = 120 // grace period for a reboot in a window, a first heartbeat, or a new leader's own warnings
	flapping    = 360 // a problem that recurs within this time must then be absent as long
)

// Watcher is the part of the leader that reports lost hosts and status warnings.
type Watcher struct {
	Store     func() *state.Store
	Observe   func(context.Context, *state.Store) (Observation, error)
	Commit    func(context.Context, []entry.Note) error
	Stamp     func() time.Time // fleet time
	Heartbeat time.Duration
	Log       *slog.Logger
}

// Run does nothing: only a leader watches.
func (w *Watcher) Run(context.Context) error { return nil }

// Lead reports changes until ctx is done.
func (w *Watcher) Lead(ctx context.Context) {
	t := &term{Watcher: w, began: time.Now(), ended: map[string]time.Time{}}
	batches := []*debouncer{&t.lost, &t.back, &t.raised, &t.lingering, &t.cleared}
	for _, d := range batches {
		d.gather = t.units(settle)
		d.longest = t.units(longestHold)
	}

	pause := t.units(idlePoll)
	for sleep.For(ctx, pause) {
		if err := t.observeAndCommit(ctx); err != nil && ctx.Err() == nil {
			w.Log.Warn("cannot report lost hosts and warnings", "err", err)
		}

		pause = t.units(idlePoll)
		for _, d := range batches {
			if d.readyBy(time.Now().Add(t.units(idlePoll))) {
				pause = t.units(busyPoll)
			}
		}
	}
}

// term is the leader's in-memory state, in addition to the committed conditions.
type term struct {
	*Watcher
	began time.Time
	ended map[string]time.Time // when conditions were recently cleared

	// Each kind of change is batched separately.
	lost, back                 debouncer // hosts
	raised, lingering, cleared debouncer // warnings
}

// units converts one of the time constants above to a duration.
func (t *term) units(n int) time.Duration { return t.Heartbeat * time.Duration(n) / 3 }

// notBefore returns wait, extended if necessary so that it ends at least age after the start
// of the term. Both are time constants from above.
func (t *term) notBefore(age, wait int) time.Duration {
	return max(t.units(wait), t.units(age)-time.Since(t.began))
}

// observeAndCommit observes the fleet once, and commits the changes that are due.
func (t *term) observeAndCommit(ctx context.Context) error {
	store := t.Store().Snapshot()
	seen, err := t.Observe(ctx, store)
	if err != nil {
		return err
	}

	maps.DeleteFunc(t.ended, func(_ string, at time.Time) bool { return time.Since(at) > t.units(flapping) })
	notes := t.hostNotes(store.View, seen)
	notes = append(notes, t.warningNotes(store.View, seen)...)
	return t.Commit(ctx, notes)
}

// forgetCondition returns a note that deletes a condition without an event.
func forgetCondition(key string) entry.Note { return entry.Note{Condition: key} }

// clearDelay returns how long a condition must be absent before it is cleared.
func (t *term) clearDelay(c *state.Condition, usual time.Duration) time.Duration {
	if strings.HasPrefix(c.Value, markFlapping) {
		return t.units(flapping)
	}
	return usual
}

// beginConditionNote returns the note that reports a and sets a condition. If that condition ended recently,
// it marks the condition and a.Detail as flapping.
func (t *term) beginConditionNote(key string, a fleet.Activity) entry.Note {
	mark := markRaised
	if !t.ended[key].IsZero() {
		mark = markFlapping
		a.Detail["Flapping"] = "true"
	}
	a.Kind = fleet.AuditEvent
	return entry.Note{Activity: a, Condition: key, Value: shorten.Text(mark+a.Detail["Message"], entry.MaxConditionValue)}
}

// endConditionNote returns the note that reports a and deletes a condition. It records the time, so that
// beginConditionNote can detect flapping.
func (t *term) endConditionNote(c *state.Condition, a fleet.Activity) entry.Note {
	t.ended[c.Key] = time.Now()
	_, message, _ := strings.Cut(c.Value, ":")
	a.Kind = fleet.AuditEvent
	a.Detail = map[string]string{"Message": message, "Since": time.Unix(0, c.Since).UTC().Format(time.RFC3339)}
	return entry.Note{Activity: a, Condition: c.Key}
}
