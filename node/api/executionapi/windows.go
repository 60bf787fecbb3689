package executionapi

import (
	"cmp"
	"context"
	"math"
	"slices"

	"fleet/node/api/apicall"
	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

const windowsPage = 200

// DescribeWindows lists the visible maintenance windows, each with its last and next run.
func (h *Handlers) DescribeWindows(_ context.Context, c *apicall.Call, store *state.Store,
	req *fleet.DescribeWindowsRequest) (*fleet.DescribeWindowsResult, error) {
	windows, err := c.Scope.Definitions(fleet.WindowType, req.Name)
	if err != nil {
		return nil, err
	}

	page, next, err := paging.Of(windows, func(d *fleet.Definition) string { return d.Name }, req.NextToken, windowsPage)
	result := &fleet.DescribeWindowsResult{Windows: []fleet.WindowView{}, NextToken: next}
	if err != nil {
		return result, err
	}

	countHosts := req.Name != "" // only for a single window
	for _, d := range page {
		result.Windows = append(result.Windows, h.windowView(c.Scope, store.View, d, countHosts))
	}
	return result, nil
}

func (h *Handlers) windowView(sc *scope.Scope, v state.View, d *fleet.Definition, countHosts bool) fleet.WindowView {
	version := d.Newest()
	view := fleet.WindowView{
		Name:     d.Name,
		Version:  version.N,
		Owner:    state.OwnerName(version),
		Modified: fleet.InstantOf(version.Stamp),
		Paused:   v.Paused(fleet.WindowType, d.Name),
	}
	if runs := v.ExecutionsOf(d.Type, d.Name); len(runs) > 0 {
		// Prefer a run that is still in progress to a later one that was skipped because of it.
		last := slices.MaxFunc(runs, func(a, b *state.Execution) int { return cmp.Compare(recency(a), recency(b)) })
		view.Last = new(View(sc, last))
	}
	if err := engine.WindowProblem(v, version, h.FleetTime().UnixNano()); err != nil {
		view.Problem = err.Error()
		view.Remedy = policy.TemplateRemedy(err)
	}

	w, calendar, err := engine.Calendar(v, version)
	if err != nil {
		return view
	}
	view.Description = w.Description
	view.Schedule = w.Schedule
	view.ScheduleTimezone = w.ScheduleTimezone
	view.ScheduleOffset = w.ScheduleOffset
	view.Duration = w.Duration

	if owner := v.Owner(view.Owner, version.Stamp); owner != nil {
		view.OwnerUntil = fleet.InstantOf(owner.Until)
		if countHosts {
			view.Hosts = engine.CountTaskHosts(v, w, owner)
		}
	}
	if next := calendar.Next(h.Now()); !next.IsZero() {
		view.Next = fleet.InstantOf(next.UnixNano())
		view.Frozen = engine.BlockingFreeze(v, d.Name, next)
	}
	return view
}

// recency orders runs by their creation, except that an open run is the most recent.
func recency(e *state.Execution) uint64 {
	if e.Open() {
		return math.MaxUint64
	}
	return e.Created
}
