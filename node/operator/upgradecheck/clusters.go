package upgradecheck

import (
	"context"
	"fmt"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
)

// checkOfflineMembers lists the offline hosts that their clusters will start to wait for.
func checkOfflineMembers(ctx context.Context, api *client.Client, r *Report) error {
	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
	if err != nil {
		return err
	}

	hasLimit := map[string]bool{}
	for _, n := range nodes {
		if _, set := n.Labels[fleet.MaxDownLabel]; set {
			hasLimit[n.Labels[fleet.ClusterLabel]] = true
		}
	}
	for _, n := range nodes {
		if cluster := n.Labels[fleet.ClusterLabel]; cluster != "" && !hasLimit[cluster] && n.PingStatus != fleet.PingOnline {
			r.Changes = append(r.Changes, Stop{
				Type:   "cluster",
				Name:   cluster,
				Reason: fmt.Sprintf("its members will wait to patch, reboot or drain while %s is offline", n.Name),
				Remedy: fmt.Sprintf("repair that host, or take it out of the cluster: fleet node label %s %s-", n.Name, fleet.ClusterLabel),
			})
		}
	}
	return nil
}
