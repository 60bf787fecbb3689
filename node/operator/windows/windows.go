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

// Put stores a window that Resolve has accepted. owner is as for Attributes, or the caller's
// own name to take the window over. Put creates no version if the content and the owner are
// unchanged, unless the window cannot run: its owner may have been removed and added again.
func Put(ctx context.Context, api *client.Client, name string, w *fleet.Window, owner fleet.OperatorName, now time.Time) (definitions.PutResult, error) {
	return put(ctx, api, name, w, owner, now, false)
}

// PutPaused is Put that also pauses the window, before the new version can run.
func PutPaused(ctx context.Context, api *client.Client, name string, w *fleet.Window, owner fleet.OperatorName, now time.Time) (definitions.PutResult, error) {
	return put(ctx, api, name, w, owner, now, true)
}

func put(ctx context.Context, api *client.Client, name string, w *fleet.Window, owner fleet.OperatorName, now time.Time, pause bool) (none definitions.PutResult, _ error) {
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
		_, err = window.CalendarOf(w, window.Since(attributes, now.UnixNano())) // an unchanged schedule stays valid after its last time
		if err := cmp.Or(err, definitions.Check(fleet.WindowType, name, content, attributes)); err != nil {
			return none, err
		}
		change, done := definitions.NewVersion(name, content, attributes), definitions.PutResult{Name: name, Version: old.Version + 1}
		if len(states) == 1 && states[0].Owner == next && states[0].Problem == "" && definitions.Matches(&old, content, attributes) {
			change, done.Version = definitions.NewVersion(name, nil, nil), old.Version
		}
		if change.Expect = old.Version; pause && (len(states) == 0 || !states[0].Paused) {
			change.Labels = []fleet.LabelMove{{Label: fleet.PausedLabel, To: done.Version}}
		}
		if done.Unchanged = change.Content == nil && change.Labels == nil; done.Unchanged {
			return done, nil
		}
		if _, err = api.Define(ctx, fleet.WindowType, []client.Change{change}); err == nil {
			return done, nil
		}
		if fleet.KindOf(err) != fleet.Conflict || try == definitions.MaxTries {
			return none, err
		}
	}
}

// State returns the state of one window. If there is none, the error suggests a similar name.
func State(ctx context.Context, api *client.Client, name string) (*fleet.WindowView, error) {
	if err := window.CheckName(name); err != nil { // an empty one would match all
		return nil, err
	}
	found, err := api.Windows(ctx, name)
	if err != nil {
		return nil, err
	}
	if len(found) == 0 {
		return nil, notFound(ctx, api, name)
	}
	return &found[0], nil
}

func notFound(ctx context.Context, api *client.Client, name string) error {
	_, err := definitions.Find(ctx, api, fleet.WindowType, name)
	return cmp.Or(err, error(fleet.Errorf(fleet.NotFound, "window %q not found", name)))
}

// Content returns the stored content of a window.
func Content(ctx context.Context, api *client.Client, name string) (*fleet.Window, error) {
	if _, err := State(ctx, api, name); err != nil {
		return nil, err
	}
	v, err := definitions.Find(ctx, api, fleet.WindowType, name)
	if err != nil {
		return nil, err
	}
	return window.Parse(v.Bytes())
}

// SetPaused pauses or resumes a window, and returns its state from before.
func SetPaused(ctx context.Context, api *client.Client, name string, paused bool) (*fleet.WindowView, error) {
	for try := 1; ; try++ {
		before, err := State(ctx, api, name)
		if err != nil || before.Paused == paused {
			return before, err
		}
		_, err = definitions.Label(ctx, api, fleet.WindowType, name, []string{fleet.PausedLabel}, !paused)
		if fleet.KindOf(err) != fleet.Conflict || try == definitions.MaxTries {
			return before, err
		}
	}
}
