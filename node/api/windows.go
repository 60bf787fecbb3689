package api

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"fleet/node/command/derive"
	"fleet/node/fleet"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

const (
	windowsPage    = 200
	executionsPage = 200
	minIDPrefix    = 8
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
		// A run that is still open matters more than the later one that it made skip.
		last := c.scope.executionView(slices.MaxFunc(runs, func(a, b *state.Execution) int { return cmp.Compare(recency(a), recency(b)) }))
		view.Last = &last
	}
	if err := derive.Problem(v, version, c.cfg.FleetTime().UnixNano()); err != nil {
		view.Problem = err.Error()
	}
	if w, calendar, err := derive.Calendar(v, version); err == nil {
		view.Description, view.Schedule, view.ScheduleTimezone, view.Duration = w.Description, w.Schedule, w.ScheduleTimezone, w.Duration
		if owner := v.Owner(view.Owner, version.Stamp); countHosts && owner != nil {
			view.Hosts = derive.Matching(v, w, owner)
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

func describeExecutions(_ context.Context, c *call, store *state.Store, req *fleet.DescribeExecutionsRequest) (*fleet.DescribeExecutionsResult, error) {
	size, err := pageSize(req.MaxResults, 1, executionsPage)
	if err != nil {
		return nil, err
	}
	if req.ExecutionId != "" && len(req.ExecutionId) < minIDPrefix {
		return nil, fleet.Errorf(fleet.Invalid, "invalid run ID %q: expected at least its first %d characters", req.ExecutionId, minIDPrefix)
	}
	var found []*state.Execution
	if e := store.Execution(req.ExecutionId); e != nil {
		found = append(found, e)
	} else {
		found = store.Executions()
	}
	found = slices.DeleteFunc(found, func(e *state.Execution) bool {
		return !strings.HasPrefix(e.ID, req.ExecutionId) || e.Type != cmp.Or(req.Type, e.Type) || e.Name != cmp.Or(req.Name, e.Name) ||
			!c.scope.all && !raftfsm.ReadsExecution(store.View, c.scope.by, &e.Execution)
	})
	if req.ExecutionId != "" && len(found) == 0 {
		return nil, state.ExecutionNotFound(req.ExecutionId)
	}
	slices.SortFunc(found, func(a, b *state.Execution) int { return cmp.Compare(b.Created, a.Created) })
	page, next, err := pageOf(found, func(e *state.Execution) string { return fmt.Sprintf("%016x", ^e.Created) }, req.NextToken, size)
	result := &fleet.DescribeExecutionsResult{Executions: []fleet.ExecutionView{}, NextToken: next}
	for _, e := range page {
		result.Executions = append(result.Executions, c.scope.executionView(e))
	}
	return result, err
}

func (s *scope) executionView(e *state.Execution) fleet.ExecutionView {
	hosts := e.Hosts
	if e.Open() {
		hosts = derive.Progress(s.store.View, e.Steps...)
	}
	names := func(ids []fleet.NodeID) (visible []string) {
		for _, id := range ids {
			if s.sees(id) {
				visible = append(visible, cmp.Or(s.row(id).Name, string(id)))
			}
		}
		slices.Sort(visible)
		return visible
	}
	view := fleet.ExecutionView{
		ExecutionId: e.ID, Type: e.Type, Name: e.Name, Version: e.Version, Owner: e.Owner, StartedBy: e.StartedBy, StoppedBy: s.store.StoppedBy(e.ID),
		Due: fleet.InstantOf(e.Due), StartBy: fleet.InstantOf(e.StartBy), Started: fleet.InstantOf(e.Started), Ended: fleet.InstantOf(e.Ended),
		Status: e.Status, Reason: e.Reason, Hosts: hosts.Counts, Failed: names(hosts.Failed), Offline: names(hosts.Offline), NotStarted: names(hosts.NotStarted),
		Partial: names(hosts.Partial), Steps: []fleet.StepView{}, Activated: e.Activated,
	}
	for _, u := range e.Uses {
		if use := fmt.Sprintf("%s:%d", u.Name, u.Version); s.seesDefinition(u.Type, u.Name) && !slices.Contains(view.Uses, use) {
			view.Uses = append(view.Uses, use)
		}
	}
	for _, step := range e.Steps {
		if !step.Status.Final() {
			step.Counts = derive.Progress(s.store.View, step).Counts
		}
		view.Steps = append(view.Steps, fleet.StepView{
			Task: step.Task, Canaries: step.Canaries, Status: step.Status, Reason: step.Reason, CommandId: step.Command,
			Started: fleet.InstantOf(step.Started), Hosts: step.Counts,
		})
	}
	return view
}
