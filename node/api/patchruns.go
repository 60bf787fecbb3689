package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

const patchRunsPage = 2 // a run can have thousands of hosts

func describePatchRuns(ctx context.Context, c *call, store *state.Store,
	req *fleet.DescribePatchRunsRequest) (*fleet.DescribePatchRunsResult, error) {
	var runs []*patchrun.Run
	for _, r := range patchrun.Since(store.View, req.Since.Nanos()) {
		if !r.Has(req.RunId) || !paging.MatchesFilter(req.Window, r.Window()) {
			continue
		}
		// Only readers of the execution may learn which window a run belongs to.
		if req.Window != "" && !c.scope.SeesExecution(r.Execution) {
			continue
		}
		if c.scope.SeesPatchRun(r) {
			runs = append(runs, r)
		}
	}

	// The newest comes first. Page keys must ascend, so the bits of the time are inverted.
	key := func(r *patchrun.Run) string { return fmt.Sprintf("%016x%s", ^uint64(r.Started), r.ID) }
	page, next, err := paging.Of(runs, key, req.NextToken, patchRunsPage)
	result := &fleet.DescribePatchRunsResult{Runs: []fleet.PatchRun{}, NextToken: next}
	for _, r := range page {
		result.Runs = append(result.Runs, c.patchRun(ctx, store, r))
	}
	return result, err
}

// patchRun describes a run, with the commands and hosts that the caller may read.
func (c *call) patchRun(ctx context.Context, store *state.Store, r *patchrun.Run) fleet.PatchRun {
	view := fleet.PatchRun{
		RunId:    r.ID,
		Started:  fleet.InstantOf(r.Started),
		Ended:    fleet.InstantOf(r.Ended),
		Commands: []fleet.CommandID{},
		Hosts:    []fleet.PatchRunHost{},
	}
	seesExecution := c.scope.SeesExecution(r.Execution)
	if seesExecution {
		view.Window = r.Window()
		view.Operator = r.Execution.Owner
		view.Reason = r.Execution.Reason
	}
	if r.Expired(store.View) {
		const expired = "the results of its hosts have expired, see fleet patch history --packages"
		view.Reason = strings.TrimPrefix(view.Reason+"; "+expired, "; ")
	}

	portions := map[fleet.CommandID]*scope.Portion{}
	for _, cmd := range r.Commands {
		p := c.scope.PortionOf(cmd)
		if p == nil {
			continue
		}
		portions[cmd.ID] = p
		view.Commands = append(view.Commands, cmd.ID)
		view.Operator = cmd.Operator
		view.Undo = r.Undo()
	}

	// The outcomes are computed from all rows. The caller's scope is applied afterwards.
	allRows := func(cmd *fleet.Command) ([]fleet.Invocation, error) {
		return c.rows(ctx, store, &scope.Portion{Command: cmd, Whole: true, Targets: cmd.Targets})
	}
	for _, h := range r.Hosts(store.View, allRows) {
		if !c.scope.Sees(h.InstanceId) {
			continue
		}
		p := portions[h.CommandId]
		readable := p != nil && p.Has(h.InstanceId)
		if h.CommandId != "" && !readable && !seesExecution {
			continue
		}

		if !readable && h.Cause != "" {
			h.Cause = "your roles do not allow reading the command"
		}
		h.Name = cmp.Or(nameOf(store, h.InstanceId), string(h.InstanceId))
		h.Cause = patchrun.WithNames(store.View, h.Cause, c.scope.Sees)
		h.Warning = patchrun.WithNames(store.View, h.Warning, c.scope.Sees)
		view.Hosts = append(view.Hosts, h)
	}
	return view
}

// statusReason returns an invocation's status reason, or why it is waiting.
func statusReason(sc *scope.Scope, store *state.Store, r row) string {
	if text := patchrun.Reason(store.View, r.cmd, r.inv); text != r.inv.Reason {
		return patchrun.WithNames(store.View, text, sc.Sees)
	}
	return r.inv.Reason
}

// delays summarizes why the visible hosts of a patch command are waiting.
func delays(sc *scope.Scope, cmd *fleet.Command) string {
	const maxReasons = 3

	prefix := state.InvocationKey(state.PatchDelayPrefix, cmd.ID, "")
	hosts := map[string][]string{} // names, by reason
	for _, c := range sc.Store.Conditions(prefix) {
		id := fleet.NodeID(strings.TrimPrefix(c.Key, prefix))
		i, _ := state.TargetIndex(cmd, id)
		row := sc.Store.Invocation(cmd.ID, i)
		waiting := row == nil || patchrun.Delayed(row)
		if waiting && sc.Sees(id) {
			text := patchrun.WithNames(sc.Store.View, c.Value, sc.Sees)
			hosts[text] = append(hosts[text], nameOf(sc.Store, id))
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
