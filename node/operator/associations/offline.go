package associations

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// OfflineAndBehind returns the names of the offline hosts that have not reported the active version
// of an association. Behind returns the online ones.
func OfflineAndBehind(ctx context.Context, api *client.Client, v *fleet.AssociationView) (names []string, _ error) {
	if v.Hosts.Unknown == 0 { // that includes every offline host
		return nil, nil
	}

	hosts, err := api.AssociationHosts(ctx, fleet.DescribeAssociationHostsRequest{Name: v.Name})
	if err != nil {
		return nil, err
	}
	offline, err := offlineHosts(ctx, api)
	if err != nil {
		return nil, err
	}

	for _, h := range hosts {
		if offline[h.InstanceId] && (h.Version != v.ActiveVersion || h.Outdated) {
			names = append(names, h.Host)
		}
	}
	return names, nil
}
