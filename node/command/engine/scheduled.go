package engine

// This file starts the scheduled runs of a maintenance window. A run that does not start still gets a
// record. It is skipped if the window is paused or a change freeze applies, and missed if it is too
// late, as after a loss of quorum. r.e is the execution that the new record describes.

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/window"
)

// maxMissed is the maximum number of missed runs that one record covers.
const maxMissed = 1000

// startScheduled starts or declines the next run of a window, and reports whether one is due.
// Missed runs are recorded first, together in one record.
func (r *windowRun) startScheduled() (bool, error) {
	version := r.Window(r.in.Window)
	if version == nil {
		return false, nil
	}
	w, calendar, err := Calendar(r.View, version)
	if err != nil {
		return false, err
	}

	now := time.Unix(0, r.in.Time)
	due := NextDue(r.View, r.in.Window, calendar, now)
	if due.IsZero() || due.After(now) {
		return false, nil
	}

	missed := tooLate(w, calendar, due, now)
	runs := 1
	if missed {
		due, runs = r.lastMissed(w, calendar, due, now)
	}

	r.e = fleet.Execution{
		ID:   fleet.ScheduledID(r.Fleet().ID, r.in.Window, due.UnixNano()),
		Type: fleet.WindowType,
		Name: r.in.Window,
		Due:  due.UnixNano(),
	}
	r.bindVersion(version)
	r.loadWindow()

	frozen := r.freezeReason() != ""
	switch {
	case r.Paused(fleet.WindowType, r.e.Name):
		r.setFinalStatus(fleet.ExecutionSkipped, "the window is paused"+earlierRunsSuffix(runs))
	case frozen && r.freezeCausedSkip(due, missed, runs):
		r.skipForFreeze()
	case missed:
		r.endAsMissed(runs)
	default:
		r.begin()
	}
	return true, nil
}

// freezeCausedSkip reports whether a change freeze, which applies now or applied at due, is the reason
// to record. runs is how many scheduled runs the record covers, and due is the time of the last one.
// A missed run raises a warning, which an unrelated freeze must not hide.
func (r *windowRun) freezeCausedSkip(due time.Time, missed bool, runs int) bool {
	if !missed {
		return true
	}
	if runs > 1 {
		return false // the earlier runs may have been due before the freeze began
	}

	// A freeze explains a missed run only if it already applied when the run was due.
	return BlockingFreeze(r.View, r.e.Name, due) != ""
}

// tooLate reports whether the run that was scheduled for due can no longer start: its cutoff has
// passed, or the following run is due as well. due is zero if there is no such run.
func tooLate(w *fleet.Window, calendar *window.Calendar, due, now time.Time) bool {
	if due.IsZero() || due.After(now) {
		return false
	}
	if cutoff := due.Add(window.StartWithin(w)); !now.Before(cutoff) {
		return true
	}
	following := calendar.Next(due)
	return !following.IsZero() && !following.After(now)
}

// lastMissed returns the last of the consecutive missed runs that begin at first, and their number.
func (r *windowRun) lastMissed(w *fleet.Window, calendar *window.Calendar, first, now time.Time) (last time.Time, runs int) {
	last = first
	for runs = 1; runs < maxMissed; runs++ {
		next := calendar.Next(last)
		if !tooLate(w, calendar, next, now) || hasRunRecord(r.View, r.in.Window, next) {
			break
		}
		last = next
	}
	return last, runs
}
