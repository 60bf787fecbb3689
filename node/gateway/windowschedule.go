package gateway

// When windows run, and which of them run on some hosts.

import (
	"context"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/operator/windows"
	"fleet/node/ssm"
)

// windowUpcomingRuns limits how many upcoming runs are listed. A schedule can be endless, and
// clients read all pages.
const windowUpcomingRuns = 50

func windowScheduleOperations() []operation {
	return []operation{
		{
			Name: "DescribeMaintenanceWindowSchedule", Serve: handle((*call).describeWindowSchedule),
			Uses: "WindowId Targets ResourceType Filters",
			Note: "Covers the next 50 times of each window, from now or from `ScheduledAfter`. Times in a change freeze are left out.",
		},
		{
			Name: "DescribeMaintenanceWindowsForTarget", Serve: handle((*call).describeWindowsForTarget), Uses: "Targets ResourceType",
			Note: "Returns the windows that have these targets, or that select one of their hosts now. The keys of `Targets` imply the `ResourceType`.",
		},
	}
}

// windowTimeRange reads the filters named prefix+"After" and prefix+"Before". An absent one is zero.
func windowTimeRange(filters []model.MaintenanceWindowFilter, prefix string) (after, before time.Time, err error) {
	bounds := map[string]*time.Time{prefix + "After": &after, prefix + "Before": &before}
	for _, f := range filters {
		bound := bounds[f.Key]
		switch {
		case bound == nil:
			return after, before, unsupported("the filter key %.200q: expected %sAfter or %sBefore", f.Key, prefix, prefix)
		case len(f.Values) != 1 || !bound.IsZero():
			return after, before, awsjson.Invalidf("the filter %s takes one value", f.Key)
		}
		if *bound, err = filterTime(f.Key, f.Values[0], awsjson.Validation); err != nil {
			return after, before, err
		}
	}
	return after, before, nil
}

// windowHosts returns the hosts that SSM's targets select now.
func (c *call) windowHosts(ctx context.Context, sent []ssm.Target) ([]fleet.NodeView, error) {
	t, err := windowTargetOf(sent)
	if err == nil && usesResourceGroup(sent) {
		_, err = windows.ResolveTarget(ctx, c.api, &t)
		t.Nodes = operator.Map(t.InstanceIds, func(id fleet.NodeID) string { return string(id) })
	}
	if err != nil {
		return nil, err
	}
	return targets.Describe(ctx, c.api, fleet.DescribeNodesRequest{Nodes: t.Nodes, Labels: t.Labels, Brief: true})
}

// windowsForTargets returns the windows that have exactly the given targets registered, or
// that select at least one of the same hosts.
func (c *call) windowsForTargets(ctx context.Context, all []*storedWindow, sent []ssm.Target) ([]*storedWindow, error) {
	hosts, err := c.windowHosts(ctx, sent)
	return slices.DeleteFunc(all, func(w *storedWindow) bool {
		registered := slices.ContainsFunc(w.Targets, func(t fleet.WindowTarget) bool {
			d, _ := w.describeTarget(t)
			return encode(d.Targets) == encode(sent)
		})
		// The extra empty task covers targets that no real task uses.
		everything := fleet.Window{Targets: w.Targets, Tasks: append(slices.Clip(w.Tasks), fleet.WindowTask{})}
		return !registered && len(windows.Matching(hosts, &everything)) == 0
	}), windowError(err)
}

func (c *call) describeWindowsForTarget(ctx context.Context, req *model.DescribeMaintenanceWindowsForTargetRequest) (*model.DescribeMaintenanceWindowsForTargetResult, error) {
	found, err := c.listWindows(ctx)
	if err == nil {
		found, err = c.windowsForTargets(ctx, found, req.Targets)
	}
	if err != nil {
		return nil, err
	}

	all := operator.Map(found, func(w *storedWindow) model.MaintenanceWindowIdentityForTarget {
		return model.MaintenanceWindowIdentityForTarget{WindowId: w.id(), Name: ssmName(w.stored)}
	})
	all, next, err := page(c, all, func(w *model.MaintenanceWindowIdentityForTarget) string { return w.Name + " " + w.WindowId })
	return &model.DescribeMaintenanceWindowsForTargetResult{WindowIdentities: all, NextToken: next}, err
}

// scheduledWindows returns the windows that a request is about.
func (c *call) scheduledWindows(ctx context.Context, req *model.DescribeMaintenanceWindowScheduleRequest) (found []*storedWindow, err error) {
	switch {
	case req.WindowId != "":
		found = make([]*storedWindow, 1)
		found[0], err = c.findWindow(ctx, req.WindowId)
	case len(req.Targets) > 0:
		found, err = c.listWindows(ctx)
	default:
		err = awsjson.Invalidf("specify WindowId or Targets")
	}
	if err != nil || len(req.Targets) == 0 {
		return found, err
	}
	return c.windowsForTargets(ctx, found, req.Targets)
}

func (c *call) describeWindowSchedule(ctx context.Context, req *model.DescribeMaintenanceWindowScheduleRequest) (*model.DescribeMaintenanceWindowScheduleResult, error) {
	after, before, err := windowTimeRange(convert[[]model.MaintenanceWindowFilter](req.Filters), "Scheduled")
	if err != nil {
		return nil, err
	}
	found, err := c.scheduledWindows(ctx, req)
	if err != nil {
		return nil, err
	}

	if now := time.Now(); after.Before(now) {
		after = now
	}
	names := operator.Map(found, func(w *storedWindow) string { return w.stored.Name })
	runs, err := windows.NextOfEach(ctx, c.api, names, after, windowUpcomingRuns)
	if err != nil {
		return nil, err
	}
	runs = slices.DeleteFunc(runs, func(o windows.Occurrence) bool {
		tooLate := !before.IsZero() && !o.Start.Before(before)
		return o.Paused || o.Frozen != "" || tooLate
	})

	runs, next, err := page(c, runs, func(o *windows.Occurrence) string { return o.Start.UTC().Format(time.RFC3339) + o.Window })
	scheduled := operator.Map(runs, func(o windows.Occurrence) model.ScheduledWindowExecution {
		w := found[slices.Index(names, o.Window)]
		return model.ScheduledWindowExecution{WindowId: w.id(), Name: ssmName(w.stored), ExecutionTime: windowTime(o.Start)}
	})
	return &model.DescribeMaintenanceWindowScheduleResult{NextToken: next, ScheduledWindowExecutions: scheduled}, err
}
