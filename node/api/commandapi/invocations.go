package commandapi

// An invocation is the run of one command on one of its target hosts. It is identified by the
// host's index in Command.Targets. Invocations start out in the replicated state. After the command
// has finished, they move to an archive file (Command.History), which is slower to read and can be
// unavailable. The results of the individual steps are a separate "detail", fetched on demand.

import (
	"context"

	"fleet/node/api/apicall"
	"fleet/node/api/clusterview"
	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/ssm"
	"fleet/raftfsm/state"
)

// ListCommandInvocations lists the results of commands on their visible targets.
func (h *Handlers) ListCommandInvocations(ctx context.Context, c *apicall.Call, store *state.Store,
	req *ssm.ListCommandInvocationsRequest) (*ssm.ListCommandInvocationsResult, error) {
	size, err := paging.Size(req.MaxResults, 1, commandsPage)
	if err != nil {
		return nil, err
	}
	const allowStageFilter = false // ExecutionStage applies only to lists of commands
	matches, err := ssmview.CommandFilter(req.Filters, allowStageFilter, c.Scope.CommandPeople(req.Filters))
	if err != nil {
		return nil, err
	}

	// A page token normally has the index of the last target. That would reveal the number of hidden
	// targets before it, so a caller with limited access gets a token with the node ID instead.
	byNode := !c.Scope.All
	from, err := parsePosition(req.NextToken, byNode)
	if err != nil {
		return nil, err
	}

	mayMatch := func(cmd *fleet.Command) bool { return anyStatusMatches(cmd, matches) }
	rows, err := h.invocations(ctx, c.Scope, store, req.CommandId, req.InstanceId, from, mayMatch)
	if err != nil {
		return nil, err
	}

	var kept []row
	result := &ssm.ListCommandInvocationsResult{CommandInvocations: []ssm.CommandInvocation{}}
	for r := range rows {
		// An unreadable archive fails a request for that very command, but not a list of all commands.
		if r.archiveErr != nil && req.CommandId != "" {
			return nil, r.archiveErr
		}
		if !matches(r.cmd, r.status()) {
			continue
		}
		if len(kept) == size { // r does not fit, so there is another page
			last := kept[size-1]
			end := position{command: last.cmd.ID, index: last.inv.Index, node: last.node()}
			result.NextToken = end.token(byNode)
			break
		}
		kept = append(kept, r)
	}

	var details []fetched
	if req.Details {
		details = h.fetchDetails(ctx, kept)
	}
	for i, r := range kept {
		view := invocationView(c.Scope, store, r)
		if details != nil {
			h.addPlugins(ctx, &view, r, details[i])
		}
		result.CommandInvocations = append(result.CommandInvocations, view)
	}
	return result, nil
}

// anyStatusMatches reports whether some invocation of cmd has a status that passes a filter. It uses
// the command's count of invocations in each state, and so does not need to read an archive.
func anyStatusMatches(cmd *fleet.Command, matches func(cmd *fleet.Command, status string) bool) bool {
	for invocationState, count := range cmd.Counts {
		if count > 0 && matches(cmd, fleet.InvocationState(invocationState).Status()) {
			return true
		}
	}
	return false
}

func invocationView(sc *scope.Scope, store *state.Store, r row) ssm.CommandInvocation {
	v := ssmview.Invocation(r.cmd, r.inv, clusterview.HostName(store, r.node()))
	v.OutputHidden = !r.readsOutput
	if r.archiveErr != nil {
		v.Status, v.StatusDetails = "", ""
		v.TraceOutput = outputError(r.archiveErr)
		return v
	}

	// If the leader delays patching a host, it records why outside the invocation. statusReason
	// includes that explanation.
	if reason := statusReason(sc, store, r); reason != r.inv.Reason {
		v.TraceOutput, v.ReasonCodes = reason, nil
	}
	return v
}
