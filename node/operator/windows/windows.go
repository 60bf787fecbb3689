// Package windows stores maintenance windows, and starts, stops and reads their runs.
package windows

import (
	"cmp"
	"context"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/window"
)

// Attributes returns the attributes of a new version of a window. old is the newest version
// with its content; it may be nil, zero or removed. owner names a service account. If it is
// empty, a service account that owns the window keeps it, and otherwise the signer owns it.
func Attributes(old *fleet.DefinitionView, w *fleet.Window, owner string, now time.Time) map[string]string {
	since := now.UTC().Format(time.RFC3339)
	if old != nil && old.Version > 0 && !old.Removed {
		owner = cmp.Or(owner, old.Attributes[fleet.OwnerAttribute])
		if was, err := window.Parse(old.Bytes()); err == nil && scheduleOf(was) == scheduleOf(w) {
			since = old.Attributes[window.SinceAttribute]
		}
	}
	attributes := map[string]string{}
	if since != "" {
		attributes[window.SinceAttribute] = since
	}
	if owner != "" {
		attributes[fleet.OwnerAttribute] = owner
	}
	return attributes
}

func scheduleOf(w *fleet.Window) [5]any {
	return [5]any{w.Schedule, w.ScheduleTimezone, w.ScheduleOffset, w.StartDate, w.EndDate}
}

// CheckSchedule rejects a schedule that is invalid, or that had no time left when it was set.
// An unchanged schedule therefore stays valid after its last time.
func CheckSchedule(w *fleet.Window, attributes map[string]string, now time.Time) error {
	since := window.Since(attributes, now.UnixNano())
	calendar, err := window.CalendarOf(w, since)
	if err == nil && w.Schedule != "" && calendar.Next(since).IsZero() {
		err = window.In("Schedule", fleet.Errorf(fleet.Invalid, "%s has no future time in %s", w.Schedule, cmp.Or(w.ScheduleTimezone, "UTC")).
			WithHint("check the date, the time zone and the end date"))
	}
	return err
}

// Put stores a window that Resolve has accepted. owner is as for Attributes, or the caller's
// own name to take the window over. Put creates no version if the content and the owner are
// unchanged, unless the window cannot run: its owner may have been removed and added again.
func Put(ctx context.Context, api *client.Client, name string, w *fleet.Window, owner fleet.OperatorName, now time.Time) (none definitions.PutResult, _ error) {
	content, err := window.Encode(w)
	if err != nil {
		return none, err
	}
	for try := 1; ; try++ {
		// This comes first because an older voter's answer to it says to upgrade.
		states, err := api.Windows(ctx, name)
		if err != nil {
			return none, err
		}
		newest, err := definitions.Newest(ctx, api, fleet.WindowType, true, name)
		if err != nil {
			return none, err
		}
		old := newest[name]
		attributes := Attributes(&old, w, string(owner), now)
		next := cmp.Or(fleet.OperatorName(attributes[fleet.OwnerAttribute]), api.Operator())
		if next == api.Operator() {
			delete(attributes, fleet.OwnerAttribute)
		}
		if err := cmp.Or(CheckSchedule(w, attributes, now), definitions.Check(fleet.WindowType, name, content, attributes)); err != nil {
			return none, err
		}
		if len(states) == 1 && states[0].Owner == next && states[0].Problem == "" && definitions.Matches(&old, content, attributes) {
			return definitions.PutResult{Name: name, Version: old.Version, Unchanged: true}, nil
		}
		change := definitions.NewVersion(name, content, attributes)
		change.Expect = old.Version
		_, err = api.Define(ctx, fleet.WindowType, []client.Change{change})
		if err == nil {
			return definitions.PutResult{Name: name, Version: old.Version + 1}, nil
		}
		if fleet.KindOf(err) != fleet.Conflict || try == definitions.MaxTries {
			return none, err
		}
	}
}
