package access

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// NotRemoved returns names without the hosts that were removed earlier, which it reports to note.
func NotRemoved(ctx context.Context, api *client.Client, names []string, note func(string)) (left []string) {
	for _, name := range names {
		if n, err := targets.OneOrRemoved(ctx, api, name, true); err == nil && n.Removed != nil {
			note("nothing to do: " + name + " was already removed")
		} else {
			left = append(left, name)
		}
	}
	return left
}

// RemoveNodes removes hosts from the fleet and returns those removed before any error.
func RemoveNodes(ctx context.Context, api *client.Client, nodes []fleet.NodeView) ([]fleet.NodeView, error) {
	removed := []fleet.NodeView{}
	for _, n := range nodes {
		req := ssm.DeregisterManagedInstanceRequest{InstanceId: string(n.InstanceId)}
		if err := ops.DeregisterManagedInstance.Call(ctx, api, req, nil); err != nil {
			return removed, err
		}
		removed = append(removed, n)
	}
	return removed, nil
}

// RenameNode renames a host and returns it with its previous name. Repeating it is not an error.
func RenameNode(ctx context.Context, api *client.Client, host, name string) (_ *fleet.NodeView, was string, _ error) {
	n, err := targets.One(ctx, api, host, true)
	if fleet.KindOf(err) == fleet.NotFound { // an earlier call may already have renamed the host
		if renamed, again := targets.One(ctx, api, name, true); again == nil {
			n, err = renamed, nil
		}
	}
	if err != nil {
		return nil, "", err
	}

	was = n.Name
	n.Name = name
	if was != name {
		err = ops.RenameNode.Call(ctx, api, fleet.RenameNodeRequest{InstanceId: string(n.InstanceId), Name: name}, nil)
	}
	return n, was, err
}
