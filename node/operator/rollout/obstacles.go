package rollout

import (
	"context"
	"maps"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/query"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
)

// An agent can collect its inventory while its own service is starting or stopping.
const obstaclesSQL = `SELECT node_id, Architecture, node_id IN (
	SELECT node_id FROM service WHERE Name = 'fleet.service' AND Status IN ('Running', 'Starting', 'Stopping')
) AS systemd FROM instance ORDER BY node_id`

const notUnderSystemd = "the agent is not a systemd service; replace its binary or container image yourself"

// readObstacles returns why each host cannot carry out an order, or "" if its inventory shows
// no reason. Hosts without a current inventory are absent.
func readObstacles(ctx context.Context, api *client.Client, order upgradeorder.Order) map[fleet.NodeID]string {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	obstacles := map[fleet.NodeID]string{}
	result, err := query.EachRow(ctx, api, obstaclesSQL, "", func(row patchspec.Row) {
		obstacles[fleet.NodeID(row["node_id"])] = obstacle(order, row["systemd"] == "1", row["Architecture"])
	})
	if err != nil {
		return nil // an upgrade must work without the inventory, and without permission to read it
	}

	for _, host := range result.Unknown {
		// A container cannot list its services, which is itself the evidence.
		noServiceManager := inventoryspec.Part{Problem: host.Problem}.Unsupported()
		if !noServiceManager {
			delete(obstacles, host.InstanceId)
		}
	}
	return obstacles
}

// obstacle returns why a host cannot carry out an order, or "".
func obstacle(order upgradeorder.Order, underSystemd bool, architecture string) string {
	if !underSystemd {
		return notUnderSystemd
	}

	platform := "linux/" + inventoryspec.GoArchitecture(architecture)
	if _, ok := order.For(platform); !ok {
		return "the upgrade has no binary for " + platform
	}
	return ""
}

// skips reports whether an upgrade leaves out a host that would fail and stop the rollout.
// A named canary is always tried: the others must not start without it.
func (o Options) skips(h Host) bool {
	if !o.SkipUnsupported || slices.Contains(o.named, h.ID) {
		return false
	}
	due := h.Online && !o.installed[h.Digest]
	return due && o.obstacles[h.ID] != ""
}

// reportObstacles lists the skipped hosts, and adds notes about the planned hosts that may fail.
func (u *Upgrade) reportObstacles(o Options) {
	for _, h := range u.Plan.skipped {
		u.Skipped = append(u.Skipped, UpgradedHost{InstanceId: h.ID, Name: h.Name, Was: h.Version, Reason: o.obstacles[h.ID]})
	}

	var unknown []string
	byReason := map[string][]string{}
	for _, phase := range u.Plan.Phases {
		for _, h := range phase.Hosts {
			switch reason, known := o.obstacles[h.ID]; {
			case !known:
				unknown = append(unknown, h.Name)
			case reason != "":
				byReason[reason] = append(byReason[reason], h.Name)
			}
		}
	}

	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		u.Notes = append(u.Notes, nodeset.Fold(byReason[reason])+" will probably fail and stop the rollout: "+reason)
	}
	if len(byReason) > 0 && !o.SkipUnsupported {
		u.Notes = append(u.Notes, "to upgrade only the other hosts, add --skip-unsupported or --exclude SET")
	}
	if len(unknown) > 0 {
		u.Notes = append(u.Notes, "without a current inventory, it is unknown whether these hosts can install the binary: "+nodeset.Fold(unknown))
	}
}
