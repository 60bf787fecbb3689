package api

import (
	"cmp"
	"context"
	"math"
	"slices"

	"fleet/node/command/derive"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

const (
	windowsPage = 200
)

func describeWindows(_ context.Context, c *call, store *state.Store, req *fleet.DescribeWindowsRequest) (*fleet.DescribeWindowsResult, error) {
	if req.Name != "" {
		if _, err := c.scope.definition(fleet.WindowType, req.Name); err != nil {
			return nil, err
		}
	}
	windows := slices.DeleteFunc(store.Definitions(fleet.WindowType, req.Name, "", 0), func(d *fleet.Definition) bool {
		return d.Newest().Removed || req.Name != "" && d.Name != req.Name || !c.scope.seesDefinition(d.Type, d.Name)
	})
	page, next, err := pageOf(windows, func(d *fleet.Definition) string { return d.Name }, req.NextToken, windowsPage)
	result := &fleet.DescribeWindowsResult{Windows: []fleet.WindowView{}, NextToken: next}
	for _, d := range page {
		result.Windows = append(result.Windows, c.windowView(store.View, d, req.Name != ""))
	}
	return result, err
}

func (c *call) windowView(v state.View, d *fleet.Definition, countHosts bool) fleet.WindowView {
	version := d.Newest()
	view := fleet.WindowView{Name: d.Name, Version: version.N, Owner: state.OwnerName(version), Modified: fleet.InstantOf(version.Stamp), Paused: v.Paused(fleet.WindowType, d.Name)}
	if runs := v.ExecutionsOf(d.Type, d.Name); len(runs) > 0 {
		// Prefer a run that is still in progress to a later one that was skipped because of it.
		last := c.scope.executionView(slices.MaxFunc(runs, func(a, b *state.Execution) int { return cmp.Compare(recency(a), recency(b)) }))
		view.Last = &last
	}
	if err := derive.Problem(v, version, c.cfg.FleetTime().UnixNano()); err != nil {
		view.Problem = err.Error()
	}
	if w, calendar, err := derive.Calendar(v, version); err == nil {
		view.Description, view.Schedule, view.ScheduleTimezone, view.Duration = w.Description, w.Schedule, w.ScheduleTimezone, w.Duration
		view.ScheduleOffset = w.ScheduleOffset
		if owner := v.Owner(view.Owner, version.Stamp); owner != nil {
			if view.OwnerUntil = fleet.InstantOf(owner.Until); countHosts {
				view.Hosts = derive.Matching(v, w, owner)
			}
		}
		if next := calendar.Next(c.cfg.Now()); !next.IsZero() {
			view.Next, view.Frozen = fleet.InstantOf(next.UnixNano()), derive.Frozen(v, d.Name, next)
		}
	}
	return view
}

func recency(e *state.Execution) uint64 {
	if e.Open() {
		return math.MaxUint64
	}
	return e.Created
}
