package upgradecheck

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/operator/windows"
	"fleet/node/spec/window"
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

// checkWindowTurns lists the stored windows that can run a script on several members of a cluster at once.
// A new window would take turns.
func checkWindowTurns(ctx context.Context, api *client.Client, r *Report) error {
	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
	if err != nil {
		return err
	}
	members := slices.DeleteFunc(nodes, func(n fleet.NodeView) bool { return n.Labels[fleet.ClusterLabel] == "" })
	stored, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.WindowType, Contents: true})
	if err != nil {
		return err
	}

	asNew := map[string]string{window.TurnsAttribute: "true"}
	for _, d := range stored.Definitions {
		w, err := window.Parse(d.Bytes())
		if err != nil {
			continue // checkRollingTasks reports it
		}

		w.Tasks = slices.DeleteFunc(w.Tasks, func(t fleet.WindowTask) bool {
			return window.TakesTurns(d.Attributes, &t) || !window.TakesTurns(asNew, &t)
		})
		if len(windows.Matching(members, w)) > 0 {
			r.Unsafe = append(r.Unsafe, Stop{
				Type:   fleet.WindowType,
				Name:   d.Name,
				Reason: "it runs on a member of a cluster even while another is out of service",
				Remedy: fmt.Sprintf("after the upgrade: fleet window show %s --content >%[1]s.yaml && "+
					"fleet window rm %[1]s && fleet window put %[1]s.yaml", d.Name),
			})
		}
	}
	return nil
}
