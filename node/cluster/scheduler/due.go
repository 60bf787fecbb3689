package scheduler

import (
	"slices"
	"time"

	"fleet/node/command/derive"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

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

// jobs returns the work that is due, and the time until there is more. Open executions come
// first: one that is about to end does not overlap the next run.
func (d *dueTimes) jobs(store *state.Store, now time.Time) (jobs []job, wait time.Duration) {
	v := store.View
	for _, e := range v.OpenExecutions() {
		jobs = append(jobs, job{execution: e.ID})
		if slices.ContainsFunc(e.Steps, func(step fleet.ExecutionStep) bool { return step.Children != nil && !step.Status.Final() }) {
			jobs = append(jobs, job{parent: e.ID})
		}
	}
	if now = now.Round(0); !d.stale.fired() && !now.Before(d.quietFrom) && now.Before(d.quietUntil) {
		return jobs, min(idleCheck, d.quietUntil.Sub(now))
	}
	known, wait := d.windows, 24*time.Hour
	d.windows = make(map[string]dueTime, len(known))
	d.quietFrom, d.stale = now, watches{store.WatchDefinitions(), store.Abandoned()}
	for _, definition := range v.Definitions(fleet.WindowType, "", "", 0) {
		name, version := definition.Name, definition.Newest()
		if version.Removed {
			continue
		}
		due := known[name]
		if due.version != version.Index || now.Before(due.from) || !due.at.IsZero() && !now.Before(due.at) {
			due = dueTime{version.Index, now, now} // an unreadable window is a job that fails, and is reported
			if _, calendar, err := derive.Calendar(v, version); err == nil {
				due.at = derive.NextDue(v, name, calendar, now)
			}
		}
		d.windows[name] = due
		switch {
		case due.at.IsZero():
		case due.at.After(now):
			wait = min(wait, due.at.Sub(now))
		default:
			jobs = append(jobs, job{window: name})
			d.stale = nil
		}
	}
	d.quietUntil = now.Add(wait)
	return jobs, min(idleCheck, wait)
}
