package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/command/derive"
	"fleet/node/fleet"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

const (
	executionsPage = 200
	minIDPrefix    = 8
)

func describeExecutions(ctx context.Context, c *call, store *state.Store, req *fleet.DescribeExecutionsRequest) (*fleet.DescribeExecutionsResult, error) {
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
			e.Parent() != cmp.Or(req.Parent, e.Parent()) || req.TopLevel && e.Parent() != "" || req.Approvals && !awaitsApproval(store.View, e) ||
			!c.scope.all && !raftfsm.ReadsExecution(store.View, c.scope.by, &e.Execution)
	})
	if req.ExecutionId != "" && len(found) == 0 {
		return nil, state.ExecutionNotFound(req.ExecutionId)
	}
	slices.SortFunc(found, func(a, b *state.Execution) int { return cmp.Compare(b.Created, a.Created) })
	page, next, err := pageOf(found, func(e *state.Execution) string { return fmt.Sprintf("%016x", ^e.Created) }, req.NextToken, size)
	result := &fleet.DescribeExecutionsResult{Executions: []fleet.ExecutionView{}, NextToken: next}
	if err != nil {
		return nil, err
	}
	in := derive.Input{Time: c.cfg.Now().UnixNano(), Stamp: c.cfg.FleetTime().UnixNano()}
	if slices.ContainsFunc(page, func(e *state.Execution) bool { return awaitsApproval(store.View, e) }) {
		if in.Eligible, err = c.cfg.Control.Eligible(ctx); err != nil {
			return nil, err
		}
	}
	for _, e := range page {
		view, detailed := c.scope.executionView(e), req.ExecutionId != "" && len(found) == 1
		c.addOffline(ctx, &view, e)
		view.Approval = c.scope.approvalView(e, in, detailed)
		if detailed && view.Run != nil && raftfsm.ReadsValues(store.View, c.scope.by, &e.Execution) {
			c.scope.addValues(&view, e)
		}
		result.Executions = append(result.Executions, view)
	}
	return result, nil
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
		Partial: names(hosts.Partial), Steps: []fleet.StepView{}, Activated: e.Activated, Person: s.store.ExecutionPerson(e.ID),
	}
	if e.LeftOut != nil {
		view.LeftOut, view.LeftOutCount, view.HostsDropped = names(e.LeftOut.Hosts), e.LeftOut.Count, e.LeftOut.Dropped
	}
	for _, u := range e.Uses {
		if use := fmt.Sprintf("%s:%d", u.Name, u.Version); s.seesDefinition(u.Type, u.Name) && !slices.Contains(view.Uses, use) {
			view.Uses = append(view.Uses, use)
		}
	}
	s.addRequest(&view, e)
	for i, step := range e.Steps {
		if !step.Status.Final() && step.Children != nil {
			step.Counts, _ = derive.CountChildren(s.store.View, &e.Execution, i)
		} else if !step.Status.Final() {
			step.Counts = derive.Progress(s.store.View, step).Counts
		}
		v := fleet.StepView{
			Task: step.Task, Canaries: step.Canaries, Round: step.Round, Status: step.Status, Reason: step.Reason, CommandId: step.Command,
			Started: fleet.InstantOf(step.Started), Hosts: step.Counts, Ended: fleet.InstantOf(step.Ended), Deadline: fleet.InstantOf(step.Deadline),
		}
		if cmd := s.store.Command(step.Command); cmd != nil {
			v.CommandHidden = s.portionOf(cmd) == nil
			v.Reason = strings.Trim(v.Reason+"; "+s.delays(cmd), "; ")
		}
		if step.Action != "" {
			v.Action, v.Attempt, v.Cleanup = step.FullAction(), step.Attempt+1, step.SurvivesStop()
		}
		if step.Lock != nil && !step.Status.Final() {
			if obstacle := derive.LockObstacle(s.store.View, &e.Execution, s.by); obstacle != nil {
				v.Reason = obstacle.Error()
			}
		}
		if all := step.Children; all != nil {
			if v.Runbook = fmt.Sprintf("%s:%d", all.Runbook, all.Version); step.Counts.Succeeded+step.Counts.Failed+step.Counts.Running > 0 {
				v.Child = fleet.ChildID(e.ID, i, 0)
			}
		}
		view.Steps = append(view.Steps, v)
	}
	addIterations(s.store.View, &view, e)
	return view
}
