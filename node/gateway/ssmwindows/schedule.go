package ssmwindows

// This file lists the upcoming runs of maintenance windows, and finds the windows that apply to some hosts.

import (
	"context"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/operator/windows"
	"fleet/node/ssm"
)

// upcomingRuns limits how many upcoming runs are listed. A schedule can be endless, and
// clients read all pages.
const upcomingRuns = 50

func scheduleOperations() []call.Operation {
	return []call.Operation{
		{
			Name: "DescribeMaintenanceWindowSchedule", Serve: call.Handle(describeWindowSchedule),
			Note: "Covers the next 50 times of each window, from now or from `ScheduledAfter`. Times in a change freeze are left out.",
		},
		{
			Name: "DescribeMaintenanceWindowsForTarget", Serve: call.Handle(describeWindowsForTarget),
			Note: "Returns the windows that have these targets, or that select one of their hosts now. " +
				"The keys of `Targets` imply the `ResourceType`.",
		},
	}
}

// timeRange reads the filters named prefix+"After" and prefix+"Before". An absent one is zero.
func timeRange(filters []model.MaintenanceWindowFilter, prefix string) (after, before time.Time, err error) {
	for _, f := range filters {
		var bound *time.Time
		switch f.Key {
		case prefix + "After":
			bound = &after
		case prefix + "Before":
			bound = &before
		default:
			return after, before, awserr.Unsupported("the filter key %.200q: expected %sAfter or %sBefore", f.Key, prefix, prefix)
		}

		repeated := !bound.IsZero()
		if len(f.Values) != 1 || repeated {
			return after, before, awsjson.Invalidf("the filter %s takes one value", f.Key)
		}
		if *bound, err = listing.ParseFilterTime(f.Key, f.Values[0], awsjson.Validation); err != nil {
			return after, before, err
		}
	}
	return after, before, nil
}

// windowHosts returns the hosts that SSM's targets select now.
func windowHosts(ctx context.Context, c *call.Call, sent []ssm.Target) ([]fleet.NodeView, error) {
	t, err := targeting.FromSSM(sent)
	if err != nil {
		return nil, err
	}

	// A resource group is the name of a saved selection of hosts. Expand it before the lookup.
	if targeting.UsesResourceGroup(sent) {
		if _, err := windows.ResolveTarget(ctx, c.API, &t); err != nil {
			return nil, err
		}
		t.Nodes = operator.Map(t.InstanceIds, func(id fleet.NodeID) string { return string(id) })
	}
	return targets.Describe(ctx, c.API, fleet.DescribeNodesRequest{Nodes: t.Nodes, Labels: t.Labels, Brief: true})
}

// windowsForTargets returns the windows that have exactly the given targets registered, or
// that select at least one of the same hosts.
func windowsForTargets(ctx context.Context, c *call.Call, all []*storedWindow, sent []ssm.Target) ([]*storedWindow, error) {
	hosts, err := windowHosts(ctx, c, sent)
	if err != nil {
		return nil, windowError(err)
	}

	unrelated := func(w *storedWindow) bool {
		return !w.hasRegisteredTargets(sent) && !w.selectsAnyOf(hosts)
	}
	return slices.DeleteFunc(all, unrelated), nil
}

// hasRegisteredTargets reports whether one of the window's targets, as SSM clients see it, equals wanted.
func (w *storedWindow) hasRegisteredTargets(wanted []ssm.Target) bool {
	for _, target := range w.Targets {
		described, _ := w.describeTarget(target) // the second result is the target's annotation
		if shapes.Encode(described.Targets) == shapes.Encode(wanted) {
			return true
		}
	}
	return false
}

// selectsAnyOf reports whether a target of the window, or of one of its tasks, selects any of the hosts.
func (w *storedWindow) selectsAnyOf(hosts []fleet.NodeView) bool {
	// Matching considers only the targets that some task uses. A task without its own targets uses
	// all targets of the window, so add an empty task to a copy of the window.
	tasks := append(slices.Clip(w.Tasks), fleet.WindowTask{})
	selected := windows.Matching(hosts, &fleet.Window{Targets: w.Targets, Tasks: tasks})
	return len(selected) > 0
}

func describeWindowsForTarget(
	ctx context.Context, c *call.Call, req *model.DescribeMaintenanceWindowsForTargetRequest,
) (*model.DescribeMaintenanceWindowsForTargetResult, error) {
	found, err := listWindows(ctx, c)
	if err != nil {
		return nil, err
	}
	found, err = windowsForTargets(ctx, c, found, req.Targets)
	if err != nil {
		return nil, err
	}

	all := operator.Map(found, func(w *storedWindow) model.MaintenanceWindowIdentityForTarget {
		return model.MaintenanceWindowIdentityForTarget{WindowId: w.id(), Name: objects.SSMName(w.stored)}
	})
	sortKey := func(w *model.MaintenanceWindowIdentityForTarget) string { return w.Name + " " + w.WindowId }
	page, next, err := listing.Page(c, all, sortKey)
	return &model.DescribeMaintenanceWindowsForTargetResult{WindowIdentities: page, NextToken: next}, err
}

// scheduledWindows returns the windows that a request is about.
func scheduledWindows(
	ctx context.Context, c *call.Call, req *model.DescribeMaintenanceWindowScheduleRequest,
) ([]*storedWindow, error) {
	if req.WindowId != "" {
		w, err := findWindow(ctx, c, req.WindowId)
		if err != nil {
			return nil, err
		}
		if len(req.Targets) == 0 {
			return []*storedWindow{w}, nil
		}
		return windowsForTargets(ctx, c, []*storedWindow{w}, req.Targets)
	}

	if len(req.Targets) == 0 {
		return nil, awsjson.Invalidf("specify WindowId or Targets")
	}
	all, err := listWindows(ctx, c)
	if err != nil {
		return nil, err
	}
	return windowsForTargets(ctx, c, all, req.Targets)
}

func describeWindowSchedule(
	ctx context.Context, c *call.Call, req *model.DescribeMaintenanceWindowScheduleRequest,
) (*model.DescribeMaintenanceWindowScheduleResult, error) {
	after, before, err := timeRange(shapes.Convert[[]model.MaintenanceWindowFilter](req.Filters), "Scheduled")
	if err != nil {
		return nil, err
	}
	found, err := scheduledWindows(ctx, c, req)
	if err != nil {
		return nil, err
	}

	if now := time.Now(); after.Before(now) {
		after = now
	}
	names := operator.Map(found, func(w *storedWindow) string { return w.stored.Name })
	runs, err := windows.NextOfEach(ctx, c.API, names, after, upcomingRuns)
	if err != nil {
		return nil, err
	}
	runs = slices.DeleteFunc(runs, func(o windows.Occurrence) bool {
		tooLate := !before.IsZero() && !o.Start.Before(before)
		return o.Paused || o.Frozen != "" || tooLate
	})

	sortKey := func(o *windows.Occurrence) string { return o.Start.UTC().Format(time.RFC3339) + o.Window }
	page, next, err := listing.Page(c, runs, sortKey)
	if err != nil {
		return nil, err
	}

	scheduled := operator.Map(page, func(o windows.Occurrence) model.ScheduledWindowExecution {
		w := found[slices.Index(names, o.Window)] // names is in the same order as found
		return model.ScheduledWindowExecution{WindowId: w.id(), Name: objects.SSMName(w.stored), ExecutionTime: windowTime(o.Start)}
	})
	return &model.DescribeMaintenanceWindowScheduleResult{NextToken: next, ScheduledWindowExecutions: scheduled}, nil
}
