package logins

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// EndIfUnused ends the caller's logins that have these keys, unless that could stop something. The login
// that api uses must come last. The approvals that the person gave stay valid.
func EndIfUnused(ctx context.Context, api *client.Client, keys []fleet.PublicKey) (ended bool, _ error) {
	used, err := inUse(ctx, api)
	if err != nil {
		return false, err
	}
	if used {
		return false, nil
	}

	current, err := access.Leases(ctx, api, fleet.DescribeLeasesRequest{Name: string(api.Operator())})
	if err != nil {
		return false, err
	}
	for _, key := range keys {
		hasKey := func(login fleet.LeaseView) bool { return login.Key == key.Text() }
		if !slices.ContainsFunc(current, hasKey) {
			continue // it has already ended
		}

		req := fleet.RevokeLeaseRequest{Name: string(api.Operator()), PublicKey: key[:]}
		if err := ops.RevokeLease.Call(ctx, api, req, nil); err != nil {
			return false, err
		}
	}
	return true, nil
}

// inUse reports whether ending the caller's login could stop anything: approved access, a command, a
// session, a detached process, a run, a waiting request or a join token. It considers all of the
// person's logins, because a later one keeps the work of an earlier one going.
func inUse(ctx context.Context, api *client.Client) (bool, error) {
	person := api.Operator()

	// Hosts kill the processes of a personal account, such as tmux, when its owner's last login ends.
	// The voters do not know whether there are any, so assume that there are.
	var caller fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &caller); err != nil {
		return false, err
	}
	if caller.Account != nil {
		return true, nil
	}

	// Executions come before access. A request that is approved meanwhile then shows up as access.
	const noLimit = 0
	executions, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{TopLevel: true}, noLimit)
	if err != nil {
		return false, err
	}
	isOwnAndOpen := func(e fleet.ExecutionView) bool { return e.StartedBy == person && !e.Status.Final() }
	if slices.ContainsFunc(executions, isOwnAndOpen) {
		return true, nil
	}

	approved, err := access.Leases(ctx, api, fleet.DescribeLeasesRequest{Parent: string(person)})
	if err != nil {
		return false, err
	}
	if len(approved) > 0 {
		return true, nil
	}

	activations, err := access.UsableActivations(ctx, api, person)
	if err != nil {
		return false, err
	}
	if len(activations) > 0 {
		return true, nil
	}

	filters := []ssm.CommandFilter{{Key: "Operator", Value: string(person)}, {Key: "ExecutionStage", Value: "Executing"}}
	var open ssm.ListCommandsResult
	if err := ops.ListCommands.Call(ctx, api, ssm.ListCommandsRequest{Filters: filters}, &open); err != nil {
		return false, err
	}
	return len(open.Commands) > 0 || open.NextToken != "", nil
}
