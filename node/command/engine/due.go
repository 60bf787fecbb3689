package engine

// This file computes when windows are due and whether a freeze blocks them.

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/window"
	"fleet/raftfsm/state"
)

// Calendar returns the content and the schedule of a window's version.
func Calendar(v state.View, version *fleet.DefinitionVersion) (*fleet.Window, *window.Calendar, error) {
	w, err := window.Parse(v.DefinedContent(version.Content))
	if err != nil {
		return nil, nil, err
	}
	calendar, err := window.CalendarOf(w, window.Since(version.Attributes, version.Stamp))
	return w, calendar, err
}

// NextDue returns the first scheduled time of a window that has no record yet, or zero. It is
// in the past if a run is due. Future-dated records, left by wrong clocks, cover only their
// own time.
func NextDue(v state.View, name string, calendar *window.Calendar, now time.Time) time.Time {
	var last int64
	for _, e := range v.ExecutionsOf(fleet.WindowType, name) {
		if e.Scheduled() && e.Due <= now.UnixNano() {
			last = max(last, e.Due)
		}
	}

	due := calendar.Next(time.Unix(0, last))
	for !due.IsZero() && hasRunRecord(v, name, due) {
		due = calendar.Next(due)
	}
	return due
}

func hasRunRecord(v state.View, name string, due time.Time) bool {
	return v.Execution(fleet.ScheduledID(v.Fleet().ID, name, due.UnixNano())) != nil
}

// BlockingFreeze returns the name of a freeze that keeps a window from starting at t, or "". A
// freeze that this release cannot read covers everything.
func BlockingFreeze(v state.View, name string, t time.Time) string {
	for _, d := range v.DefinitionsOfType(fleet.FreezeType) {
		if d.Newest().Removed {
			continue
		}
		freeze, err := window.ParseFreeze(v.DefinedContent(d.Newest().Content))
		if err != nil || window.Frozen(freeze, name, t) != nil {
			return d.Name
		}
	}
	return ""
}
