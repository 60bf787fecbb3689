package remoterun

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/spec/nodeset"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// RecentCommands completes command IDs.
func RecentCommands(key string, filters []ssm.CommandFilter) cmdenv.CompleteFunc {
	ask := func(ctx context.Context, api *client.Client) (all []string, _ error) {
		var r ssm.ListCommandsResult
		err := ops.ListCommands.Call(ctx, api, ssm.ListCommandsRequest{MaxResults: 50, Filters: filters}, &r)
		for _, v := range r.Commands {
			all = append(all, cmdenv.WithDescription(v.CommandId, v.Status+" "+run.Summary(v)))
		}
		return all, err
	}
	return cmdenv.Source{Key: key, Valid: cmdenv.ValidatorFor(fleet.ParseCommandID), Ask: ask}.Complete
}

// AwaitCancelled waits until the command has finished on nodes, or on all targets if nodes is empty.
func AwaitCancelled(ctx context.Context, env *cmdenv.Env, api *client.Client, id fleet.CommandID, nodes []fleet.NodeID) error {
	return run.AwaitCancelled(ctx, api, id, nodes, func(missing []string) {
		env.Tellf("waiting for %s to confirm; an offline host is notified when it reconnects (Ctrl-C only stops the wait)\n",
			display.EscapeCell(cmdenv.FirstOf(nodeset.Fold(missing), "the hosts")))
	})
}
