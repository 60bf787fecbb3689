package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

const patchRunsPage = 2 // a run can have thousands of hosts

func describePatchRuns(ctx context.Context, c *call, store *state.Store, req *fleet.DescribePatchRunsRequest) (*fleet.DescribePatchRunsResult, error) {
	runs := slices.DeleteFunc(patchrun.Since(store.View, req.Since.Nanos()), func(r *patchrun.Run) bool {
		return !r.Has(req.RunId) || req.Window != "" && (r.Window() != req.Window || !c.scope.seesExecution(r.Execution)) || !c.scope.seesPatchRun(r)
	})
	page, next, err := pageOf(runs, func(r *patchrun.Run) string { return fmt.Sprintf("%016x%s", ^uint64(r.Started), r.ID) }, req.NextToken, patchRunsPage)
	result := &fleet.DescribePatchRunsResult{Runs: []fleet.PatchRun{}, NextToken: next}
	for _, r := range page {
		result.Runs = append(result.Runs, c.patchRun(ctx, store, r))
	}
	return result, err
}

func (s *scope) seesExecution(e *state.Execution) bool {
	return e != nil && (s.all || raftfsm.ReadsExecution(s.store.View, s.by, &e.Execution))
}

func (s *scope) seesPatchRun(r *patchrun.Run) bool {
	return s.seesExecution(r.Execution) || slices.ContainsFunc(r.Commands, func(c *fleet.Command) bool { return s.portionOf(c) != nil })
}

func (c *call) patchRun(ctx context.Context, store *state.Store, r *patchrun.Run) fleet.PatchRun {
	view := fleet.PatchRun{RunId: r.ID, Started: fleet.InstantOf(r.Started), Ended: fleet.InstantOf(r.Ended), Commands: []fleet.CommandID{}, Hosts: []fleet.PatchRunHost{}}
	whole, portions := c.scope.seesExecution(r.Execution), map[fleet.CommandID]*portion{}
	if whole {
		view.Window, view.Operator, view.Reason = r.Window(), r.Execution.Owner, r.Execution.Reason
	}
	if r.Expired(store.View) {
		view.Reason = strings.TrimPrefix(view.Reason+"; the results of its hosts have expired, see fleet patch history --packages", "; ")
	}
	for _, cmd := range r.Commands {
		if portions[cmd.ID] = c.scope.portionOf(cmd); portions[cmd.ID] != nil {
			view.Commands, view.Operator, view.Undo = append(view.Commands, cmd.ID), cmd.Operator, r.Undo()
		}
	}
	for _, h := range r.Hosts(store.View, func(cmd *fleet.Command) ([]fleet.Invocation, error) {
		return c.rows(ctx, store, &portion{cmd: cmd, whole: true, targets: cmd.Targets})
	}) {
		p := portions[h.CommandId]
		readable := p != nil && p.has(h.InstanceId)
		if !c.scope.sees(h.InstanceId) || !readable && !whole && h.CommandId != "" {
			continue
		}
		if !readable && h.Cause != "" {
			h.Cause = "your roles do not allow reading the command"
		}
		h.Name = cmp.Or(nameOf(store, h.InstanceId), string(h.InstanceId))
		h.Cause, h.Warning = patchrun.WithNames(store.View, h.Cause, c.scope.sees), patchrun.WithNames(store.View, h.Warning, c.scope.sees)
		view.Hosts = append(view.Hosts, h)
	}
	return view
}

// narrowPatchRun restricts a patch report to the caller's scope, like narrow. Only readers of
// the execution get its counts.
func (s *scope) narrowPatchRun(r *fleet.AuditRecord) bool {
	if s.seesExecution(s.store.Execution(r.Target)) {
		return true
	}
	clear(r.Detail)
	return slices.ContainsFunc(patchrun.Since(s.store.View, 0), func(run *patchrun.Run) bool { return run.ID == r.Target && s.seesPatchRun(run) })
}

// reason returns an invocation's status reason, or why it is waiting.
func (s *scope) reason(store *state.Store, r row) string {
	if text := patchrun.Reason(store.View, r.cmd, r.inv); text != r.inv.Reason {
		return patchrun.WithNames(store.View, text, s.sees)
	}
	return r.inv.Reason
}

// delays summarizes why the visible hosts of a patch command are waiting.
func (s *scope) delays(cmd *fleet.Command) string {
	const most = 3
	prefix, hosts := state.InvocationKey(state.PatchDelayPrefix, cmd.ID, ""), map[string][]string{}
	for _, c := range s.store.Conditions(prefix) {
		id := fleet.NodeID(strings.TrimPrefix(c.Key, prefix))
		i, _ := state.TargetIndex(cmd, id)
		if row := s.store.Invocation(cmd.ID, i); s.sees(id) && (row == nil || patchrun.Delayed(row)) {
			text := patchrun.WithNames(s.store.View, c.Value, s.sees)
			hosts[text] = append(hosts[text], nameOf(s.store, id))
		}
	}
	var parts []string
	for _, text := range slices.Sorted(maps.Keys(hosts)) {
		parts = append(parts, fleet.FewOf(slices.Sorted(slices.Values(hosts[text])))+": "+text)
	}
	if len(parts) > most {
		parts = append(parts[:most], "for the others, see fleet patch report")
	}
	return strings.Join(parts, "; ")
}
