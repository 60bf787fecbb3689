package associations

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// FailedHosts returns the hosts on which one of the associations has failed, possibly repeated.
func FailedHosts(ctx context.Context, api *client.Client, all []fleet.AssociationView) (failed []fleet.NodeID, _ error) {
	for _, v := range all {
		if v.Hosts.Failed == 0 {
			continue
		}
		hosts, err := api.AssociationHosts(ctx, fleet.DescribeAssociationHostsRequest{Name: v.Name})
		if err != nil {
			return nil, err
		}
		for _, h := range hosts {
			if h.Status == fleet.SyncFailed {
				failed = append(failed, h.InstanceId)
			}
		}
	}
	return failed, nil
}

// Unhealthy returns the associations that are not Healthy.
func Unhealthy(ctx context.Context, api *client.Client) ([]fleet.AssociationView, error) {
	all, err := api.Associations(ctx, "")
	return slices.DeleteFunc(all, func(v fleet.AssociationView) bool { return Healthy(&v) }), err
}
