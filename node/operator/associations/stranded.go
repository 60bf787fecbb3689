package associations

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/run"
)

// Stranded returns the names of the hosts that ran the association's last rollout, but that its active
// version does not select. If that rollout has failed, nothing undoes its changes there.
func Stranded(ctx context.Context, api *client.Client, v *fleet.AssociationView) (names []string, _ error) {
	hosts, err := api.AssociationHosts(ctx, fleet.DescribeAssociationHostsRequest{Name: v.Name})
	if err != nil {
		return nil, err
	}
	selected := map[fleet.NodeID]bool{}
	for _, host := range hosts {
		selected[host.InstanceId] = !host.Stranded
	}

	for _, step := range v.Rollout.Steps {
		if step.CommandId == "" {
			continue
		}
		answers, err := run.Present(ctx, api, step.CommandId)
		if err != nil {
			return nil, err
		}
		for _, host := range answers.Sorted() {
			if hasStarted := host.Started != 0; hasStarted && !selected[host.InstanceId] {
				names = append(names, host.Name)
			}
		}
	}

	slices.Sort(names)
	return slices.Compact(names), nil
}

// StillDrained returns the names of the hosts that a failed change has left out of service, and on
// which no run of the association is due.
func StillDrained(ctx context.Context, api *client.Client, v *fleet.AssociationView) (names []string, _ error) {
	if v.Hosts.Failed == 0 {
		return nil, nil
	}

	hosts, err := api.AssociationHosts(ctx, fleet.DescribeAssociationHostsRequest{Name: v.Name})
	for _, host := range hosts {
		if host.Stranded {
			names = append(names, host.Host)
		}
	}
	return names, err
}
