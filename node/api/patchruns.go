package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/paging"
	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

const patchRunsPage = 2 // a run can have thousands of hosts

func describePatchRuns(ctx context.Context, c *call, store *state.Store,
	req *fleet.DescribePatchRunsRequest) (*fleet.DescribePatchRunsResult, error) {
	var runs []*patchrun.Run
	for _, r := range patchrun.Since(store.View, req.Since.Nanos()) {
		if !r.Has(req.RunId) || !optionalMatch(req.Window, r.Window()) {
			continue
		}
		// Only readers of the execution may learn which window a run belongs to.
		if req.Window != "" && !c.scope.seesExecution(r.Execution) {
			continue
		}
		if c.scope.seesPatchRun(r) {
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

func (s *scope) seesExecution(e *state.Execution) bool {
	if e == nil {
		return false
	}
	return s.all || raftfsm.ReadsExecution(s.store.View, s.by, &e.Execution)
}

func (s *scope) seesPatchRun(r *patchrun.Run) bool {
	if s.seesExecution(r.Execution) {
		return true
	}
	return slices.ContainsFunc(r.Commands, func(c *fleet.Command) bool { return s.portionOf(c) != nil })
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
	seesExecution := c.scope.seesExecution(r.Execution)
	if seesExecution {
		view.Window = r.Window()
		view.Operator = r.Execution.Owner
		view.Reason = r.Execution.Reason
	}
	if r.Expired(store.View) {
		const expired = "the results of its hosts have expired, see fleet patch history --packages"
		view.Reason = strings.TrimPrefix(view.Reason+"; "+expired, "; ")
	}

	portions := map[fleet.CommandID]*portion{}
	for _, cmd := range r.Commands {
		p := c.scope.portionOf(cmd)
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
		return c.rows(ctx, store, &portion{cmd: cmd, whole: true, targets: cmd.Targets})
	}
	for _, h := range r.Hosts(store.View, allRows) {
		if !c.scope.sees(h.InstanceId) {
			continue
		}
		p := portions[h.CommandId]
		readable := p != nil && p.has(h.InstanceId)
		if h.CommandId != "" && !readable && !seesExecution {
			continue
		}

		if !readable && h.Cause != "" {
			h.Cause = "your roles do not allow reading the command"
		}
		h.Name = cmp.Or(nameOf(store, h.InstanceId), string(h.InstanceId))
		h.Cause = patchrun.WithNames(store.View, h.Cause, c.scope.sees)
		h.Warning = patchrun.WithNames(store.View, h.Warning, c.scope.sees)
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
	return slices.ContainsFunc(patchrun.Since(s.store.View, 0), func(run *patchrun.Run) bool {
		return run.ID == r.Target && s.seesPatchRun(run)
	})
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
	const maxReasons = 3

	prefix := state.InvocationKey(state.PatchDelayPrefix, cmd.ID, "")
	hosts := map[string][]string{} // names, by reason
	for _, c := range s.store.Conditions(prefix) {
		id := fleet.NodeID(strings.TrimPrefix(c.Key, prefix))
		i, _ := state.TargetIndex(cmd, id)
		row := s.store.Invocation(cmd.ID, i)
		waiting := row == nil || patchrun.Delayed(row)
		if waiting && s.sees(id) {
			text := patchrun.WithNames(s.store.View, c.Value, s.sees)
			hosts[text] = append(hosts[text], nameOf(s.store, id))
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
