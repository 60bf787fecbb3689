package commandapi

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"fleet/node/api/apicall"
	"fleet/node/api/clusterview"
	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

const patchRunsPage = 2 // a run can have thousands of hosts

// DescribePatchRuns lists the visible patch runs, newest first.
func (h *Handlers) DescribePatchRuns(ctx context.Context, c *apicall.Call, store *state.Store,
	req *fleet.DescribePatchRunsRequest) (*fleet.DescribePatchRunsResult, error) {
	var runs []*patchrun.Run
	for _, r := range patchrun.Since(store.View, req.Since.Nanos()) {
		if !r.Has(req.RunId) || !paging.MatchesFilter(req.Window, r.Window()) {
			continue
		}
		// Only readers of the execution may learn which window a run belongs to.
		if req.Window != "" && !c.Scope.SeesExecution(r.Execution) {
			continue
		}
		if c.Scope.SeesPatchRun(r) {
			runs = append(runs, r)
		}
	}

	// The newest comes first. Page keys must ascend, so the bits of the time are inverted.
	key := func(r *patchrun.Run) string { return fmt.Sprintf("%016x%s", ^uint64(r.Started), r.ID) }
	page, next, err := paging.Of(runs, key, req.NextToken, patchRunsPage)
	result := &fleet.DescribePatchRunsResult{Runs: []fleet.PatchRun{}, NextToken: next}
	if err != nil {
		return result, err
	}

	for _, r := range page {
		result.Runs = append(result.Runs, h.patchRun(ctx, c.Scope, store, r))
	}
	return result, nil
}

// patchRun describes a run, with the commands and hosts that the caller may read.
//
// A run consists of commands, and of the execution that sent them, if any. The caller's roles
// cover these separately, and may cover a command on only some of its targets (a scope.Portion).
func (h *Handlers) patchRun(ctx context.Context, sc *scope.Scope, store *state.Store, r *patchrun.Run) fleet.PatchRun {
	view := fleet.PatchRun{
		RunId:    r.ID,
		Started:  fleet.InstantOf(r.Started),
		Ended:    fleet.InstantOf(r.Ended),
		Commands: []fleet.CommandID{},
		Hosts:    []fleet.PatchRunHost{},
	}

	seesExecution := sc.SeesExecution(r.Execution)
	if seesExecution {
		view.Window = r.Window()
		view.Operator = r.Execution.Owner

		// Unless a rollout has failed or was stopped, its reason only counts its hosts again.
		ranToItsEnd := r.Execution.Status == fleet.ExecutionSuccess || r.Execution.Status == fleet.ExecutionIncomplete
		if r.Execution.Type != fleet.RolloutType || !ranToItsEnd {
			view.Reason = sc.RunReason(r.Execution)
		}
	}
	if r.Expired(store.View) {
		const expired = "the results of its hosts have expired, see fleet patch history --packages"
		view.Reason = strings.TrimPrefix(view.Reason+"; "+expired, "; ")
	}

	portions := map[fleet.CommandID]*scope.Portion{}
	for _, cmd := range r.Commands {
		p := sc.PortionOf(cmd)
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
		return h.rows(ctx, store, &scope.Portion{Command: cmd, Whole: true, Targets: cmd.Targets})
	}
	for _, host := range r.Hosts(store.View, allRows) {
		if !sc.Sees(host.InstanceId) {
			continue
		}

		// A host's outcome in a command requires access to that command, or to the whole execution.
		p := portions[host.CommandId]
		readsCommand := p != nil && p.Has(host.InstanceId)
		if host.CommandId != "" && !readsCommand && !seesExecution {
			continue
		}

		// The cause can quote the result of the command. The warning stays, because the leader
		// writes it, and it only reports that a cluster member was down.
		if !readsCommand && host.Cause != "" {
			host.Cause = "your roles do not allow reading the command"
		}
		if readsCommand && host.Outcome == fleet.PatchFailed && sc.HidesReason(p.Command, host.InstanceId, fleet.Failed.Details()) {
			host.Cause = fleet.HiddenOutput
		}
		host.Name = cmp.Or(clusterview.HostName(store, host.InstanceId), string(host.InstanceId))

		// These texts can refer to other hosts, which are named only if the caller may see them.
		host.Cause = patchrun.WithNames(store.View, host.Cause, sc.Sees)
		host.Warning = patchrun.WithNames(store.View, host.Warning, sc.Sees)
		view.Hosts = append(view.Hosts, host)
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
