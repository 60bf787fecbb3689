package rollout

import (
	"context"
	"maps"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/query"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
	"fleet/node/system/service"
)

// obstaclesSQL finds the agent's service by its name on each system. An agent can collect its
// inventory while that service is starting or stopping.
const obstaclesSQL = `SELECT node_id, PlatformType, Architecture, AgentVersion,
	(node_id, CASE PlatformType WHEN 'Windows' THEN 'fleet' WHEN 'MacOS' THEN 'local.fleet' ELSE 'fleet.service' END) IN (
		SELECT node_id, Name FROM service
		WHERE Name IN ('fleet', 'local.fleet', 'fleet.service') AND Status IN ('Running', 'Starting', 'Stopping')
	) AS is_service
FROM instance ORDER BY node_id`

// lastLinuxOnlyRelease is the last release that cannot upgrade itself on Windows or macOS.
const lastLinuxOnlyRelease = "0.4.0"

// Reasons why a host cannot be upgraded.
const (
	notUnderSystemd  = "the agent is not a systemd service; replace its binary or container image yourself"
	notAService      = "the agent does not run as a service; replace its binary yourself"
	linuxOnlyRelease = "the installed release upgrades only on Linux; run fleet agent --service with the new binary on the host"
)

// installedAgent is what the inventory shows about a host's agent.
type installedAgent struct {
	goos, goarch string
	version      string
	isService    bool
}

// installedAgentOf reads a row of obstaclesSQL.
func installedAgentOf(row patchspec.Row) installedAgent {
	agent := installedAgent{
		goos:      "linux",
		goarch:    inventoryspec.GoArchitecture(row["Architecture"]),
		version:   row["AgentVersion"],
		isService: row["is_service"] == "1",
	}
	switch row["PlatformType"] {
	case document.PlatformWindows:
		agent.goos = "windows"
	case document.PlatformMacOS:
		agent.goos = "darwin"
	}
	return agent
}

// readObstacles returns why each host cannot carry out an order, or "" if its inventory shows
// no reason. Hosts without a current inventory are absent.
func readObstacles(ctx context.Context, api *client.Client, order upgradeorder.Order) map[fleet.NodeID]string {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	obstacles := map[fleet.NodeID]string{}
	result, err := query.EachRow(ctx, api, obstaclesSQL, "", func(row patchspec.Row) {
		obstacles[fleet.NodeID(row["node_id"])] = obstacle(order, installedAgentOf(row))
	})
	if err != nil {
		return nil // an upgrade must work without the inventory, and without permission to read it
	}

	for _, host := range result.Unknown {
		// Draw no conclusion from missing or stale data. The exception is a host that cannot list
		// services at all, such as a container: its agent is certainly not a service.
		noServiceManager := inventoryspec.Part{Problem: host.Problem}.Unsupported()
		if !noServiceManager {
			delete(obstacles, host.InstanceId)
		}
	}
	return obstacles
}

// obstacle returns why a host cannot carry out an order, or "".
func obstacle(order upgradeorder.Order, agent installedAgent) string {
	onLinux := agent.goos == "linux"
	newer, known := service.NewerVersion(agent.version, lastLinuxOnlyRelease)
	upgradesOnlyOnLinux := known && !newer
	switch {
	case onLinux && !agent.isService:
		return notUnderSystemd
	case !agent.isService:
		return notAService
	case !onLinux && upgradesOnlyOnLinux:
		return linuxOnlyRelease
	}

	platform := agent.goos + "/" + agent.goarch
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
	due := h.Online && !o.isUpToDate(h)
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
