package associations

import (
	"context"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/targets"
	"fleet/node/spec/association"
)

// These limit the wait for hosts that are catching up, as after a reboot.
const (
	maxCatchUp  = 30 * time.Second
	catchUpPoll = time.Second
)

// Behind returns the online hosts that have failed the active version of an association, or have
// no result for it. No result is expected if the version runs only at its scheduled times.
func Behind(ctx context.Context, api *client.Client, v *fleet.AssociationView) (behind []fleet.AssociationHost, _ error) {
	if v.Hosts.Failed+v.Hosts.Unknown == 0 {
		return nil, nil
	}

	active, err := Active(ctx, api, v)
	if err != nil {
		return nil, err
	}
	runsAtOnce := !active.ApplyOnlyAtCronInterval && !association.RunByVoters(active)

	hosts, err := api.AssociationHosts(ctx, fleet.DescribeAssociationHostsRequest{Name: v.Name})
	if err != nil {
		return nil, err
	}
	offline, err := offlineHosts(ctx, api)
	if err != nil {
		return nil, err
	}

	for _, h := range hosts {
		lacksResult := h.Status == fleet.SyncUnknown && runsAtOnce && !offline[h.InstanceId]
		if hasFailed(h) || lacksResult {
			behind = append(behind, h)
		}
	}
	return behind, nil
}

// AwaitHosts is like Behind, but gives hosts some time to report a result, unless one has failed.
func AwaitHosts(ctx context.Context, api *client.Client, v *fleet.AssociationView) ([]fleet.AssociationHost, error) {
	deadline := time.Now().Add(maxCatchUp)
	for {
		behind, err := Behind(ctx, api, v)
		if err != nil {
			return nil, err
		}
		if len(behind) == 0 || AnyFailed(behind) || time.Now().After(deadline) {
			return behind, nil
		}
		if !sleep.For(ctx, catchUpPoll) {
			return nil, context.Cause(ctx)
		}
	}
}

// AnyFailed reports whether the last run failed on one of the hosts.
func AnyFailed(hosts []fleet.AssociationHost) bool { return slices.ContainsFunc(hosts, hasFailed) }

func hasFailed(h fleet.AssociationHost) bool { return h.Status == fleet.SyncFailed }

func offlineHosts(ctx context.Context, api *client.Client) (map[fleet.NodeID]bool, error) {
	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
	if err != nil {
		return nil, err
	}

	offline := map[fleet.NodeID]bool{}
	for _, n := range nodes {
		offline[n.InstanceId] = n.PingStatus != fleet.PingOnline
	}
	return offline, nil
}
