// Package ssmwindows serves SSM's Maintenance Windows. In SSM, a window, its targets and its tasks are
// separate resources. In fleet they are one definition, so every change to a part edits the window
// (store.go).
package ssmwindows

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/windows"
	"fleet/node/spec/schedule"
	"fleet/node/spec/window"
)

// windowRegisteredOnly is the annotation for AllowUnassociatedTargets=false. It only makes the
// gateway reject requests, and does not affect what runs.
const windowRegisteredOnly = "RegisteredTargetsOnly"

// Operations returns the operations that this package serves.
func Operations() []call.Operation {
	return slices.Concat([]call.Operation{
		{
			Name: "CreateMaintenanceWindow", Serve: call.Handle(createWindow),
			Note: "The schedule must have a future time. `AllowUnassociatedTargets` restricts only this API, not the fleet CLI.",
		},
		{
			Name: "UpdateMaintenanceWindow", Serve: call.Handle(updateWindow),
			Note: "`Enabled` pauses or resumes the window. After a rename, the fleet CLI keeps showing the first name.",
		},
		{
			Name: "GetMaintenanceWindow", Serve: call.Handle(getWindow),
			Note: "`Duration` is rounded up to whole hours, and `Cutoff` down. " +
				"Sending the same number back keeps the exact value. " +
				"`NextExecutionTime` ignores change freezes.",
		},
		{Name: "DescribeMaintenanceWindows", Serve: call.Handle(describeWindows)},
		{Name: "DeleteMaintenanceWindow", Serve: call.Handle(deleteWindow)},
	}, scheduleOperations(), targetOperations(), taskOperations(), runOperations())
}

func createWindow(
	ctx context.Context, c *call.Call, req *model.CreateMaintenanceWindowRequest,
) (*model.CreateMaintenanceWindowResult, error) {
	v, err := objects.Create(ctx, c, objects.Window, req.Name, req.ClientToken, func(ch *objects.Change) error {
		// The result of an update has all fields of a window, so it serves as their common form.
		w := new(fleet.Window)
		setWindowFields(w, shapes.Convert[model.UpdateMaintenanceWindowResult](req))
		ch.Annotate(windowRegisteredOnly, !req.AllowUnassociatedTargets)
		if err := ch.Tag(nil, req.Tags); err != nil {
			return err
		}
		return storeWindow(ctx, c, ch, new(fleet.DefinitionView), w)
	})
	if fleet.KindOf(err) == fleet.TooLarge {
		return nil, awserr.Recode(err, fleet.TooLarge, awserr.LimitExceeded)
	}
	if err != nil {
		return nil, windowError(err)
	}
	return &model.CreateMaintenanceWindowResult{WindowId: window.ID(v.Name)}, nil
}

// windowHours returns the duration and cutoff of a valid window in SSM's unit.
func windowHours(w *fleet.Window) (duration, cutoff int) {
	d, _ := time.ParseDuration(w.Duration)          // an empty one is 0
	duration = int((d + time.Hour - 1) / time.Hour) // rounded up
	cutoff = int((d - window.StartWithin(w)) / time.Hour)
	return duration, cutoff
}

func setWindowFields(w *fleet.Window, to model.UpdateMaintenanceWindowResult) {
	w.Description = to.Description
	w.StartDate = to.StartDate
	w.EndDate = to.EndDate
	w.Schedule = to.Schedule
	w.ScheduleTimezone = to.ScheduleTimezone
	w.ScheduleOffset = shapes.ValueOr(to.ScheduleOffset, 0)

	// Clients see whole hours. If they send the same number back, keep the exact value.
	duration, cutoff := windowHours(w)
	if to.Duration != duration {
		w.Duration = strconv.Itoa(to.Duration) + "h"
	}
	if to.Cutoff != cutoff {
		w.Cutoff = strconv.Itoa(to.Cutoff) + "h"
	}
}

func (w *storedWindow) describe(state *fleet.WindowView) *model.GetMaintenanceWindowResult {
	d := &model.GetMaintenanceWindowResult{
		WindowId:                 w.id(),
		Name:                     objects.SSMName(w.stored),
		Description:              w.Description,
		Enabled:                  !state.Paused,
		Schedule:                 w.Schedule,
		ScheduleTimezone:         w.ScheduleTimezone,
		StartDate:                w.StartDate,
		EndDate:                  w.EndDate,
		AllowUnassociatedTargets: !objects.Annotation[bool](w.stored, windowRegisteredOnly),
		CreatedDate:              objects.CreatedAt(w.stored),
		ModifiedDate:             shapes.TimeOf(w.stored.Modified),
	}
	d.Duration, d.Cutoff = windowHours(w.Window)
	if w.ScheduleOffset != 0 {
		d.ScheduleOffset = new(w.ScheduleOffset)
	}

	runsAgain := d.Enabled && state.Next.Nanos() != 0
	zone, err := schedule.Zone(strings.TrimSpace(w.ScheduleTimezone))
	if runsAgain && err == nil { // the field is optional, so an unknown zone only omits it
		d.NextExecutionTime = windowTime(time.Unix(0, state.Next.Nanos()).In(zone))
	}
	return d
}

// windowTime formats a scheduled time as SSM does, without seconds if they are zero.
func windowTime(t time.Time) string {
	if t.Second() == 0 {
		return t.Format("2006-01-02T15:04Z07:00")
	}
	return t.Format(time.RFC3339)
}

func getWindow(ctx context.Context, c *call.Call, req *model.GetMaintenanceWindowRequest) (*model.GetMaintenanceWindowResult, error) {
	w, err := findWindow(ctx, c, req.WindowId)
	if err != nil {
		return nil, err
	}
	states, err := c.API.Windows(ctx, w.stored.Name)
	if err != nil {
		return nil, err
	}
	if len(states) == 0 {
		return nil, objects.Window.NotFound(w.id())
	}
	return w.describe(&states[0]), nil
}

func updateWindow(
	ctx context.Context, c *call.Call, req *model.UpdateMaintenanceWindowRequest,
) (*model.UpdateMaintenanceWindowResult, error) {
	var result *model.UpdateMaintenanceWindowResult
	err := editWindow(ctx, c, req.WindowId, func(w *storedWindow, ch *objects.Change) (err error) {
		result, err = w.applyUpdate(ctx, c, req, ch)
		return err
	})
	if err != nil {
		return nil, err
	}
	return result, nil
}

// applyUpdate edits w and ch as a request asks, and returns the window's new fields.
func (w *storedWindow) applyUpdate(
	ctx context.Context, c *call.Call, req *model.UpdateMaintenanceWindowRequest, ch *objects.Change,
) (*model.UpdateMaintenanceWindowResult, error) {
	toggle, err := w.pauseToggle(ctx, c)
	if err != nil {
		return nil, err
	}
	paused := toggle.From != 0 // only a paused window has a version to take the label from

	old := w.describe(&fleet.WindowView{Paused: paused})
	const required = "Name Schedule Duration Cutoff AllowUnassociatedTargets"
	updated, err := updatedWindowFields[model.UpdateMaintenanceWindowResult](c, old, required)
	if err != nil {
		return nil, err
	}
	updated.Enabled = shapes.ValueOr(req.Enabled, old.Enabled)
	if updated.Enabled != old.Enabled {
		ch.Labels = []fleet.LabelMove{toggle}
	}

	setWindowFields(w.Window, updated)
	ch.Rename(updated.Name)
	ch.Annotate(windowRegisteredOnly, !updated.AllowUnassociatedTargets)
	return &updated, nil
}

// pauseToggle returns the label move that pauses an enabled window, or resumes a paused one.
func (w *storedWindow) pauseToggle(ctx context.Context, c *call.Call) (fleet.LabelMove, error) {
	labeled, err := c.API.Definitions(ctx, fleet.DescribeDefinitionsRequest{
		Type:  fleet.WindowType,
		Names: []string{w.stored.Name + ":" + fleet.PausedLabel},
	})
	if err != nil {
		return fleet.LabelMove{}, err
	}
	if len(labeled.Definitions) == 1 { // the "paused" label may be on any version, not only the newest
		return fleet.LabelMove{Label: fleet.PausedLabel, From: labeled.Definitions[0].Version}, nil
	}
	return fleet.LabelMove{Label: fleet.PausedLabel, To: w.stored.Version}, nil
}

func deleteWindow(
	ctx context.Context, c *call.Call, req *model.DeleteMaintenanceWindowRequest,
) (*model.DeleteMaintenanceWindowResult, error) {
	err := objects.Remove(ctx, c, objects.Window, req.WindowId)
	if awserr.KindOf(err) == fleet.NotFound { // SSM has no error for it
		err = nil
		if c.API.Limited() {
			err = fleet.Errorf(fleet.Denied, "window %s does not exist, or is outside your roles", req.WindowId)
		}
	}
	return &model.DeleteMaintenanceWindowResult{WindowId: req.WindowId}, windowError(err)
}

var windowFilters = listing.Filters[model.MaintenanceWindowIdentity]{
	"Name": func(w *model.MaintenanceWindowIdentity) []string { return []string{w.Name} },
	"Enabled": func(w *model.MaintenanceWindowIdentity) []string {
		if w.Enabled {
			return []string{"true", "True", "TRUE"}
		}
		return []string{"false", "False", "FALSE"}
	},
}

func describeWindows(
	ctx context.Context, c *call.Call, req *model.DescribeMaintenanceWindowsRequest,
) (*model.DescribeMaintenanceWindowsResult, error) {
	stored, err := listWindows(ctx, c)
	if err != nil {
		return nil, err
	}
	states, err := windows.List(ctx, c.API)
	if err != nil {
		return nil, err
	}

	var all []model.MaintenanceWindowIdentity
	for _, w := range stored {
		if i := slices.IndexFunc(states, func(s fleet.WindowView) bool { return s.Name == w.stored.Name }); i >= 0 {
			all = append(all, shapes.Convert[model.MaintenanceWindowIdentity](w.describe(&states[i])))
		}
	}
	sortKey := func(w *model.MaintenanceWindowIdentity) string { return w.Name + " " + w.WindowId }
	all, next, err := listing.FilteredPage(c, all, windowFilters, req.Filters, awsjson.Validation, sortKey)
	return &model.DescribeMaintenanceWindowsResult{WindowIdentities: all, NextToken: next}, err
}
