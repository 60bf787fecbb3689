package scheduler

import (
	"slices"
	"time"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// maxCacheAge is how long a search for due work stays valid if nothing changes or becomes due.
const maxCacheAge = 24 * time.Hour

// between reports whether t is in [from, until).
func between(t, from, until time.Time) bool { return !t.Before(from) && t.Before(until) }

// dueTimes caches when each window is next due, because parsing a schedule is slow.
type dueTimes struct {
	windows map[string]dueTime

	// No window is due between quietFrom and quietUntil, unless a watch in stale has fired.
	quietFrom, quietUntil time.Time
	stale                 watches
}

// watches are channels that the store closes when it changes.
type watches []<-chan struct{}

// fired reports whether one is closed, or none has been set yet.
func (w watches) fired() bool {
	for _, c := range w {
		select {
		case <-c:
			return true
		default:
		}
	}
	return w == nil
}

type dueTime struct {
	version  uint64    // log index
	from, at time.Time // the cached entry is valid between these times; at is zero if the window is never due
}

// validFor reports whether the cached entry applies to a version of its window at now.
func (d dueTime) validFor(version uint64, now time.Time) bool {
	if d.version != version || now.Before(d.from) {
		return false
	}
	return d.at.IsZero() || now.Before(d.at)
}

// jobs returns the work that is due, and the time until there is more. Open executions come
// first: one that is about to end does not overlap the next run.
func (d *dueTimes) jobs(store *state.Store, now time.Time) (jobs []job, wait time.Duration) {
	runsChildren := func(step fleet.ExecutionStep) bool { return step.Children != nil && !step.Status.Final() }
	for _, e := range store.OpenExecutions() {
		jobs = append(jobs, job{execution: e.ID})
		if slices.ContainsFunc(e.Steps, runsChildren) {
			jobs = append(jobs, job{parent: e.ID})
		}
	}

	now = now.Round(0) // compare by the wall clock, which can jump
	if d.stale.fired() || !between(now, d.quietFrom, d.quietUntil) {
		jobs = append(jobs, d.refresh(store, now)...)
	}
	return jobs, min(idleCheck, d.quietUntil.Sub(now))
}

// refresh updates the cache, and returns the windows that are due.
func (d *dueTimes) refresh(store *state.Store, now time.Time) (jobs []job) {
	known := d.windows
	d.windows = make(map[string]dueTime, len(known))
	d.stale = watches{store.WatchDefinitions(), store.Abandoned()}

	v := store.View
	wait := maxCacheAge
	for _, definition := range v.DefinitionsOfType(fleet.WindowType) {
		name, version := definition.Name, definition.Newest()
		if version.Removed {
			continue
		}

		due := known[name]
		if !due.validFor(version.Index, now) {
			// An unreadable window stays due, so that its job fails and is reported.
			due = dueTime{version: version.Index, from: now, at: now}
			if _, calendar, err := engine.Calendar(v, version); err == nil {
				due.at = engine.NextDue(v, name, calendar, now)
			}
		}
		d.windows[name] = due

		switch {
		case due.at.IsZero():
			// The window has no further scheduled run.
		case due.at.After(now):
			wait = min(wait, due.at.Sub(now))
		default:
			jobs = append(jobs, job{window: name})
			d.stale = nil // refresh on every pass until the window is no longer due
		}
	}

	d.quietFrom = now
	d.quietUntil = now.Add(wait)
	return jobs
}
