package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/api/paging"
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
		return !executionMatches(store.View, e, req) || !c.scope.seesExecution(e)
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
		view := c.scope.executionView(e)
		c.addOffline(ctx, &view, e)
		view.Approval = c.scope.approvalView(e, in, detailed)
		if detailed && view.Run != nil && raftfsm.ReadsValues(store.View, c.scope.by, &e.Execution) {
			c.scope.addValues(&view, e)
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
	case !optionalMatch(req.Type, e.Type), !optionalMatch(req.Name, e.Name), !optionalMatch(req.Parent, e.Parent()):
		return false
	case req.TopLevel && e.Parent() != "":
		return false
	case req.Approvals:
		return awaitsApproval(v, e)
	}
	return true
}

// visibleNames returns the sorted names of those hosts that the caller may read.
func (s *scope) visibleNames(ids []fleet.NodeID) []string {
	var names []string
	for _, id := range ids {
		if s.sees(id) {
			names = append(names, cmp.Or(s.row(id).Name, string(id)))
		}
	}
	slices.Sort(names)
	return names
}

func (s *scope) executionView(e *state.Execution) fleet.ExecutionView {
	hosts := e.Hosts
	if e.Open() {
		hosts = derive.Progress(s.store.View, e.Steps...)
	}

	view := fleet.ExecutionView{
		ExecutionId: e.ID,
		Type:        e.Type,
		Name:        e.Name,
		Version:     e.Version,
		Owner:       e.Owner,
		StartedBy:   e.StartedBy,
		StoppedBy:   s.store.StoppedBy(e.ID),
		Due:         fleet.InstantOf(e.Due),
		StartBy:     fleet.InstantOf(e.StartBy),
		Started:     fleet.InstantOf(e.Started),
		Ended:       fleet.InstantOf(e.Ended),
		Status:      e.Status,
		Reason:      e.Reason,
		Hosts:       hosts.Counts,
		Failed:      s.visibleNames(hosts.Failed),
		Offline:     s.visibleNames(hosts.Offline),
		NotStarted:  s.visibleNames(hosts.NotStarted),
		Partial:     s.visibleNames(hosts.Partial),
		Steps:       []fleet.StepView{},
		Activated:   e.Activated,
		Person:      s.store.ExecutionPerson(e.ID),
	}
	if e.LeftOut != nil {
		view.LeftOut = s.visibleNames(e.LeftOut.Hosts)
		view.LeftOutCount = e.LeftOut.Count
		view.HostsDropped = e.LeftOut.Dropped
	}
	for _, u := range e.Uses {
		use := fmt.Sprintf("%s:%d", u.Name, u.Version)
		if s.seesDefinition(u.Type, u.Name) && !slices.Contains(view.Uses, use) {
			view.Uses = append(view.Uses, use)
		}
	}
	s.addRequest(&view, e)

	for i := range e.Steps {
		view.Steps = append(view.Steps, s.stepView(e, i))
	}
	addIterations(s.store.View, &view, e)
	return view
}

// stepView describes step i of an execution.
func (s *scope) stepView(e *state.Execution, i int) fleet.StepView {
	step := e.Steps[i]

	// The stored counts are complete only once the step has ended.
	counts := step.Counts
	if !step.Status.Final() {
		if step.Children != nil {
			counts, _ = derive.CountChildren(s.store.View, &e.Execution, i)
		} else {
			counts = derive.Progress(s.store.View, step).Counts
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
	if cmd := s.store.Command(step.Command); cmd != nil {
		view.CommandHidden = s.portionOf(cmd) == nil
		view.Reason = strings.Trim(view.Reason+"; "+s.delays(cmd), "; ")
	}
	if step.Action != "" {
		view.Action = step.FullAction()
		view.Attempt = step.Attempt + 1
		view.Cleanup = step.SurvivesStop()
	}

	if step.Lock != nil && !step.Status.Final() {
		if obstacle := derive.LockObstacle(s.store.View, &e.Execution, s.by); obstacle != nil {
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
