package executionapi

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/apicall"
	"fleet/node/api/clusterview"
	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/command/engine"
	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

const (
	executionsPage = 200
	minIDPrefix    = 8
)

// DescribeExecutions lists the visible executions, newest first. One that is selected by ID has more details.
func (h *Handlers) DescribeExecutions(ctx context.Context, c *apicall.Call, store *state.Store,
	req *fleet.DescribeExecutionsRequest) (*fleet.DescribeExecutionsResult, error) {
	size, err := paging.Size(req.MaxResults, 1, executionsPage)
	if err != nil {
		return nil, err
	}
	if req.ExecutionId != "" && len(req.ExecutionId) < minIDPrefix {
		return nil, fleet.Errorf(fleet.Invalid, "invalid run ID %q: expected at least its first %d characters",
			req.ExecutionId, minIDPrefix)
	}

	found := matchingExecutions(c.Scope, store, req)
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

	// Only a pending approval needs the hosts that are eligible as voters, so do not ask otherwise.
	in := engine.Input{Time: h.Now().UnixNano(), Stamp: h.FleetTime().UnixNano()}
	if slices.ContainsFunc(page, func(e *state.Execution) bool { return awaitsApproval(store.View, e) }) {
		if in.Eligible, err = h.StateWriter.Eligible(ctx); err != nil {
			return nil, err
		}
	}

	result := &fleet.DescribeExecutionsResult{Executions: []fleet.ExecutionView{}, NextToken: next}
	detailed := req.ExecutionId != "" && len(found) == 1
	for _, e := range page {
		view := View(c.Scope, e)
		h.addOffline(ctx, c.Scope, &view, e)
		view.Approval = approvalView(c.Scope, e, in, detailed)
		if detailed && view.Run != nil && raftfsm.ReadsValues(store.View, c.Scope.By, &e.Execution) {
			addValues(c.Scope, &view, e)
		}
		result.Executions = append(result.Executions, view)
	}
	return result, nil
}

// matchingExecutions returns the visible executions that pass the filters of a request.
func matchingExecutions(sc *scope.Scope, store *state.Store, req *fleet.DescribeExecutionsRequest) []*state.Execution {
	// A full ID can be looked up. A prefix, or no ID, requires a scan.
	var candidates []*state.Execution
	if e := store.Execution(req.ExecutionId); e != nil {
		candidates = append(candidates, e)
	} else {
		candidates = store.Executions()
	}

	return slices.DeleteFunc(candidates, func(e *state.Execution) bool {
		return !executionMatches(store.View, e, req) || !sc.SeesExecution(e)
	})
}

// executionMatches reports whether an execution passes the filters of a request.
func executionMatches(v state.View, e *state.Execution, req *fleet.DescribeExecutionsRequest) bool {
	switch {
	case !strings.HasPrefix(e.ID, req.ExecutionId):
		return false
	case !paging.MatchesFilter(req.Type, e.Type), !paging.MatchesFilter(req.Name, e.Name):
		return false
	case !paging.MatchesFilter(req.Parent, e.Parent()):
		return false
	case req.TopLevel && e.Parent() != "":
		return false
	case req.Approvals:
		return awaitsApproval(v, e)
	}
	return true
}

// View describes an execution, without the hosts and definitions that are hidden in a scope.
func View(sc *scope.Scope, e *state.Execution) fleet.ExecutionView {
	hosts := e.Hosts
	if e.Open() {
		hosts = engine.Progress(sc.Store.View, e.Steps...)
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
		Reason:      sc.RunReason(e),
		ReasonCode:  e.ReasonCode,
		Tolerated:   e.Tolerated,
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
		use := u.Name + ":" + usedVersion(sc.Store.View, u)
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
			counts, _ = engine.CountChildren(sc.Store.View, &e.Execution, i)
		} else {
			counts = engine.Progress(sc.Store.View, step).Counts
		}
	}

	view := fleet.StepView{
		Task:       step.Task,
		Canaries:   step.Canaries,
		Round:      step.Round,
		Status:     step.Status,
		Reason:     step.Reason,
		CommandId:  step.Command,
		Hosts:      counts,
		Started:    fleet.InstantOf(step.Started),
		Ended:      fleet.InstantOf(step.Ended),
		ReasonCode: step.ReasonCode,
		Deadline:   fleet.InstantOf(step.Deadline),
	}
	if sc.HidesStepReason(e, i) {
		view.Reason = fleet.HiddenOutput
	}
	if cmd := sc.Store.Command(step.Command); cmd != nil {
		view.CommandHidden = sc.PortionOf(cmd) == nil
		view.Reason = strings.Trim(view.Reason+"; "+delays(sc, cmd), "; ") // either part can be empty
	}
	if inRunbook := step.Action != ""; inRunbook {
		view.Action = step.FullAction()
		view.Attempt = step.Attempt + 1 // stored from 0, shown from 1
		view.Cleanup = step.SurvivesStop()
	}

	if step.Lock != nil && !step.Status.Final() {
		if obstacle := engine.LockObstacle(sc.Store.View, &e.Execution, sc.By); obstacle != nil {
			view.Reason = obstacle.Error()
		}
	}

	if children := step.Children; children != nil {
		view.Runbook = fmt.Sprintf("%s:%d", children.Runbook, children.Version)
		if started := counts.Succeeded + counts.Failed + counts.Running; started > 0 {
			view.Child = fleet.ChildID(e.ID, i, 0) // the first child run
		}
	}
	return view
}

// delays summarizes why the visible hosts of a patch command are waiting.
func delays(sc *scope.Scope, cmd *fleet.Command) string {
	const maxReasons = 3

	// The state has a condition for each delayed host. Its key ends with the host's ID, and its
	// value is the reason. The host's invocation shows whether the delay still applies.
	prefix := state.InvocationKey(state.PatchDelayPrefix, cmd.ID, "")
	hosts := map[string][]string{} // names, by reason
	for _, c := range sc.Store.Conditions(prefix) {
		id := fleet.NodeID(strings.TrimPrefix(c.Key, prefix))
		i, _ := state.TargetIndex(cmd, id)
		row := sc.Store.Invocation(cmd.ID, i)
		waiting := row == nil || patchrun.Delayed(row)
		if waiting && sc.Sees(id) {
			text := patchrun.WithNames(sc.Store.View, c.Value, sc.Sees)
			hosts[text] = append(hosts[text], clusterview.HostName(sc.Store, id))
		}
	}

	var parts []string
	for _, text := range slices.Sorted(maps.Keys(hosts)) {
		slices.Sort(hosts[text])
		parts = append(parts, fleet.FewOf(hosts[text])+": "+text)
	}
	if len(parts) > maxReasons {
		parts = append(parts[:maxReasons], "for the others, see fleet patch report")
	}
	return strings.Join(parts, "; ")
}
