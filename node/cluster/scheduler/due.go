package scheduler

import (
	"maps"
	"time"

	"fleet/node/command/derive"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// dueTimes caches when each window is next due, because parsing a schedule is slow.
type dueTimes map[string]dueTime

type dueTime struct {
	version  uint64    // log index
	from, at time.Time // it is valid between these; at is zero for never
}

// jobs returns the work that is due, and the time until there is more. Open executions come
// first: one that is about to end does not overlap the next run.
func (d dueTimes) jobs(v state.View, now time.Time) (jobs []job, wait time.Duration) {
	for _, e := range v.OpenExecutions() {
		jobs = append(jobs, job{execution: e.ID})
	}
	now, wait = now.Round(0), idleCheck
	maps.DeleteFunc(d, func(name string, _ dueTime) bool { return v.Window(name) == nil })
	for _, definition := range v.Definitions(fleet.WindowType, "", "", 0) {
		name, version := definition.Name, definition.Newest()
		if version.Removed {
			continue
		}
		due := d[name]
		if due.version != version.Index || now.Before(due.from) || !due.at.IsZero() && !now.Before(due.at) {
			due = dueTime{version.Index, now, now} // an unreadable window is a job that fails, and is reported
			if _, calendar, err := derive.Calendar(v, version); err == nil {
				due.at = derive.NextDue(v, name, calendar, now)
			}
			d[name] = due
		}
		switch {
		case due.at.IsZero():
		case due.at.After(now):
			wait = min(wait, due.at.Sub(now))
		default:
			jobs = append(jobs, job{window: name})
		}
	}
	return jobs, wait
}
