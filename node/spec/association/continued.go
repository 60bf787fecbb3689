package association

// An association with ContinueFrom takes over from another system, such as SSM, which has run it until
// that time. Storing or resuming it must not add a run, and a rate(...) must keep its time of day. Hosts
// spread a rate over its whole period, and run a version that is new to them at once. So the voters
// start every run, which hosts of all releases accept.

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/window"
)

// Continues reports whether an association takes over from another system.
func Continues(a *fleet.Association) bool { return a.ContinueFrom != "" }

// AwaitsSchedule reports whether a change to an association becomes active without a run.
func AwaitsSchedule(a *fleet.Association) bool { return a.ApplyOnlyAtCronInterval || Continues(a) }

func checkContinueFrom(a *fleet.Association) error {
	if !Continues(a) {
		return nil
	}
	if !FollowsSSM(a) {
		return invalid("ContinueFrom", "it requires the mode %s", fleet.ModeSSM)
	}
	_, err := window.ParseTime(a.ContinueFrom)
	return window.InField("ContinueFrom", err)
}

// IntervalStart returns the time from which a valid association's schedule counts after a rollout that
// was due at due. That is due itself, unless ContinueFrom fixes the times of a rate(...).
func IntervalStart(a *fleet.Association, due time.Time) time.Time {
	origin, err := window.ParseTime(a.ContinueFrom)
	if err != nil { // it is not set
		return due
	}
	timetable, err := TimetableOf(ScheduleOf(a), due)
	if err != nil || timetable == nil || timetable.rate == 0 {
		return due
	}

	elapsed := due.Sub(origin) % timetable.rate
	if elapsed < 0 {
		elapsed += timetable.rate
	}
	return due.Add(-elapsed)
}

// NextRunText says when a valid association with ContinueFrom runs next, if it is stored at now.
func NextRunText(a *fleet.Association, now time.Time) string {
	if a.Schedule == fleet.ScheduleOnce && a.Runbook == "" && !Installs(a) {
		return "only hosts that join later apply it"
	}

	from := IntervalStart(a, now)
	timetable, err := TimetableOf(ScheduleOf(a), from)
	if err != nil || timetable == nil || timetable.Due(from).IsZero() {
		return "it has no scheduled run"
	}
	return "its next run is at " + timetable.Due(from).UTC().Format("2006-01-02 15:04 UTC")
}
