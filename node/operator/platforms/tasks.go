package platforms

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// OfTask returns the warnings for a task of a maintenance window or association.
func OfTask(hosts []fleet.NodeView, store commandbuild.Store, task *fleet.WindowTask) []string {
	switch {
	case !Experimental(hosts) || task.Patch == fleet.PatchScan:
		return nil
	case task.Patch != "":
		return OfAction(hosts, definition.PatchAction)
	case task.Script != "":
		return OfAction(hosts, actionScript)
	case task.Document != "":
		req := &ssm.SendCommandRequest{Parameters: map[string][]string{}}
		for name, values := range task.Parameters {
			req.Parameters[name] = slices.Clone(values)
		}
		if d, err := commandbuild.Document(store, task.Document, req); err == nil {
			return OfDocument(hosts, d, req.Parameters)
		}
	}
	return OfAction(hosts, anyAction)
}

// OfFleet returns the warnings for work whose hosts and steps are not known in advance.
func OfFleet(ctx context.Context, api *client.Client) []string {
	// Check access first, because a denied read would be recorded in the audit trail.
	if access, err := targets.AccessOf(ctx, api); err != nil || !access.ReadsHosts() {
		return nil
	}
	hosts, _ := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true}) // best effort: the result is advisory
	return operator.Map(OfAction(hosts, anyAction), func(warning string) string { return "if this targets " + warning })
}
