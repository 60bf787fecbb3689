// Package windows stores maintenance windows, and starts, stops and reads their runs.
package windows

import (
	"context"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/window"
)

// Attributes returns the attributes of a new version of a window. old is the newest version
// with its content, and may be nil, zero or removed. owner names a service account. If owner
// is empty, a service account that owns the window remains its owner; otherwise the signer
// becomes the owner.
func Attributes(old *fleet.DefinitionView, w *fleet.Window, owner string, now time.Time) map[string]string {
	attributes := definitions.OwnerAttributes(old, owner)

	// An unchanged schedule keeps counting from when it was set.
	since := now.UTC().Format(time.RFC3339)
	exists := old != nil && old.Version > 0 && !old.Removed
	if exists {
		if was, err := window.Parse(old.Bytes()); err == nil && scheduleOf(was) == scheduleOf(w) {
			since = old.Attributes[window.SinceAttribute]
		}
	}
	if since != "" {
		attributes[window.SinceAttribute] = since
	}

	// A stored window keeps its meaning.
	if !exists || old.Attributes[window.TurnsAttribute] != "" {
		attributes[window.TurnsAttribute] = "true"
	}
	return attributes
}

func scheduleOf(w *fleet.Window) [5]any {
	return [5]any{w.Schedule, w.ScheduleTimezone, w.ScheduleOffset, w.StartDate, w.EndDate}
}

// Put stores a window that Resolve has accepted. owner is as for Attributes, or the caller's
// own name to take the window over. Put creates no version if the content and the owner are
// unchanged, unless the window cannot run: its owner may have been removed and added again.
func Put(ctx context.Context, api *client.Client, name string, w *fleet.Window, owner fleet.OperatorName,
	now time.Time) (definitions.PutResult, error) {
	return put(ctx, api, name, w, owner, now, false)
}

// PutPaused is Put that also pauses the window, before the new version can run.
func PutPaused(ctx context.Context, api *client.Client, name string, w *fleet.Window, owner fleet.OperatorName,
	now time.Time) (definitions.PutResult, error) {
	return put(ctx, api, name, w, owner, now, true)
}

func put(ctx context.Context, api *client.Client, name string, w *fleet.Window, owner fleet.OperatorName,
	now time.Time, pause bool) (definitions.PutResult, error) {
	content, err := window.Encode(w)
	if err != nil {
		return definitions.PutResult{}, err
	}

	return definitions.Owned{
		Type:    fleet.WindowType,
		Name:    name,
		Content: content,
		Pause:   pause,
		Status: func() (definitions.Status, error) {
			found, err := api.Windows(ctx, name)
			if len(found) == 0 {
				return definitions.Status{}, err
			}
			return StatusOf(&found[0]), nil
		},
		Attributes: func(old *fleet.DefinitionView) (map[string]string, error) {
			attributes := Attributes(old, w, string(owner), now)
			// An unchanged schedule stays valid even if it has no future runs.
			_, err := window.CalendarOf(w, window.Since(attributes, now.UnixNano()))
			return attributes, err
		},
	}.Put(ctx, api)
}

// StatusOf returns the status of a window.
func StatusOf(v *fleet.WindowView) definitions.Status {
	return definitions.Status{Owner: v.Owner, Paused: v.Paused, Problem: v.Problem}
}

// List returns the state of all windows that the caller can read, by name.
func List(ctx context.Context, api *client.Client) ([]fleet.WindowView, error) {
	return api.Windows(ctx, "")
}

// State returns the state of one window. If there is none, the error suggests a similar name.
func State(ctx context.Context, api *client.Client, name string) (*fleet.WindowView, error) {
	if err := window.CheckName(name); err != nil { // an empty name would match all
		return nil, err
	}
	found, err := api.Windows(ctx, name)
	if err != nil {
		return nil, err
	}
	if len(found) == 0 {
		return nil, definitions.NotFound(ctx, api, fleet.WindowType, name)
	}
	return &found[0], nil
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
	before, err := State(ctx, api, name)
	if err != nil || before.Paused == paused {
		return before, err
	}
	return before, definitions.SetPaused(ctx, api, fleet.WindowType, name, paused)
}
