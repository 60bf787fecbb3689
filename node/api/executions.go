package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/command/derive"
	"fleet/node/fleet"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

const (
	executionsPage = 200
	minIDPrefix    = 8
)

func describeExecutions(ctx context.Context, c *call, store *state.Store,
	req *fleet.DescribeExecutionsRequest) (*fleet.DescribeExecutionsResult, error) {
	size, err := paging.Size(req.MaxResults, 1, executionsPage)
	if err != nil {
		return nil, err
	}
	if req.ExecutionId != "" && len(req.ExecutionId) < minIDPrefix {
		return nil, fleet.Errorf(fleet.Invalid, "invalid run ID %q: expected at least its first %d characters",
			req.ExecutionId, minIDPrefix)
	}

	var found []*state.Execution
	if e := store.Execution(req.ExecutionId); e != nil {
		found = append(found, e)
	} else {
		found = store.Executions()
	}
	found = slices.DeleteFunc(found, func(e *state.Execution) bool {
		return !executionMatches(store.View, e, req) || !c.scope.SeesExecution(e)
	})
	if req.ExecutionId != "" && len(found) == 0 {
		return nil, state.ExecutionNotFound(req.ExecutionId)
	}

	// The newest comes first. Page keys must ascend, so their bits are inverted.
	slices.SortFunc(found, func(a, b *state.Execution) int { return cmp.Compare(b.Created, a.Created) })
	key := func(e *state.Execution) string { return fmt.Sprintf("%016x", ^e.Created) }
	page, next, err := paging.Of(found, key, req.NextToken, size)
	if err != nil {
		return nil, err
	}

	in := derive.Input{Time: c.cfg.Now().UnixNano(), Stamp: c.cfg.FleetTime().UnixNano()}
	if slices.ContainsFunc(page, func(e *state.Execution) bool { return awaitsApproval(store.View, e) }) {
		if in.Eligible, err = c.cfg.Control.Eligible(ctx); err != nil {
			return nil, err
		}
	}

	result := &fleet.DescribeExecutionsResult{Executions: []fleet.ExecutionView{}, NextToken: next}
	detailed := req.ExecutionId != "" && len(found) == 1
	for _, e := range page {
		view := executionView(c.scope, e)
		c.addOffline(ctx, &view, e)
		view.Approval = approvalView(c.scope, e, in, detailed)
		if detailed && view.Run != nil && raftfsm.ReadsValues(store.View, c.scope.By, &e.Execution) {
			addValues(c.scope, &view, e)
		}
		result.Executions = append(result.Executions, view)
	}
	return result, nil
}

// executionMatches reports whether an execution passes the filters of a request.
func executionMatches(v state.View, e *state.Execution, req *fleet.DescribeExecutionsRequest) bool {
	switch {
	case !strings.HasPrefix(e.ID, req.ExecutionId):
		return false
	case !paging.MatchesFilter(req.Type, e.Type), !paging.MatchesFilter(req.Name, e.Name), !paging.MatchesFilter(req.Parent, e.Parent()):
		return false
	case req.TopLevel && e.Parent() != "":
		return false
	case req.Approvals:
		return awaitsApproval(v, e)
	}
	return true
}

func executionView(sc *scope.Scope, e *state.Execution) fleet.ExecutionView {
	hosts := e.Hosts
	if e.Open() {
		hosts = derive.Progress(sc.Store.View, e.Steps...)
	}

	view := fleet.ExecutionView{
		ExecutionId: e.ID,
		Type:        e.Type,
		Name:        e.Name,
		Version:     e.Version,
		Owner:       e.Owner,
		StartedBy:   e.StartedBy,
		StoppedBy:   sc.Store.StoppedBy(e.ID),
		Due:         fleet.InstantOf(e.Due),
		StartBy:     fleet.InstantOf(e.StartBy),
		Started:     fleet.InstantOf(e.Started),
		Ended:       fleet.InstantOf(e.Ended),
		Status:      e.Status,
		Reason:      e.Reason,
		Hosts:       hosts.Counts,
		Failed:      sc.VisibleNames(hosts.Failed),
		Offline:     sc.VisibleNames(hosts.Offline),
		NotStarted:  sc.VisibleNames(hosts.NotStarted),
		Partial:     sc.VisibleNames(hosts.Partial),
		Steps:       []fleet.StepView{},
		Activated:   e.Activated,
		Person:      sc.Store.ExecutionPerson(e.ID),
	}
	if e.LeftOut != nil {
		view.LeftOut = sc.VisibleNames(e.LeftOut.Hosts)
		view.LeftOutCount = e.LeftOut.Count
		view.HostsDropped = e.LeftOut.Dropped
	}
	for _, u := range e.Uses {
		use := fmt.Sprintf("%s:%d", u.Name, u.Version)
		if sc.SeesDefinition(u.Type, u.Name) && !slices.Contains(view.Uses, use) {
			view.Uses = append(view.Uses, use)
		}
	}
	addRequest(sc, &view, e)

	for i := range e.Steps {
		view.Steps = append(view.Steps, stepView(sc, e, i))
	}
	addIterations(sc.Store.View, &view, e)
	return view
}

// stepView describes step i of an execution.
func stepView(sc *scope.Scope, e *state.Execution, i int) fleet.StepView {
	step := e.Steps[i]

	// The stored counts are complete only once the step has ended.
	counts := step.Counts
	if !step.Status.Final() {
		if step.Children != nil {
			counts, _ = derive.CountChildren(sc.Store.View, &e.Execution, i)
		} else {
			counts = derive.Progress(sc.Store.View, step).Counts
		}
	}

	view := fleet.StepView{
		Task:      step.Task,
		Canaries:  step.Canaries,
		Round:     step.Round,
		Status:    step.Status,
		Reason:    step.Reason,
		CommandId: step.Command,
		Hosts:     counts,
		Started:   fleet.InstantOf(step.Started),
		Ended:     fleet.InstantOf(step.Ended),
		Deadline:  fleet.InstantOf(step.Deadline),
	}
	if cmd := sc.Store.Command(step.Command); cmd != nil {
		view.CommandHidden = sc.PortionOf(cmd) == nil
		view.Reason = strings.Trim(view.Reason+"; "+delays(sc, cmd), "; ")
	}
	if step.Action != "" {
		view.Action = step.FullAction()
		view.Attempt = step.Attempt + 1
		view.Cleanup = step.SurvivesStop()
	}

	if step.Lock != nil && !step.Status.Final() {
		if obstacle := derive.LockObstacle(sc.Store.View, &e.Execution, sc.By); obstacle != nil {
			view.Reason = obstacle.Error()
		}
	}

	if children := step.Children; children != nil {
		view.Runbook = fmt.Sprintf("%s:%d", children.Runbook, children.Version)
		if started := counts.Succeeded + counts.Failed + counts.Running; started > 0 {
			view.Child = fleet.ChildID(e.ID, i, 0)
		}
	}
	return view
}
