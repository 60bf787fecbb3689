package sessions

// This file finds the host of a session. A user can name it by its ID, by its name, or by its name
// followed by that of the fleet, such as web1.prod.

import (
	"context"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/trust/ops"
)

// findHost resolves the host of Open. For qualified, see Options.
func findHost(ctx context.Context, api *client.Client, host string, qualified bool) (*fleet.NodeView, error) {
	shortName := withoutFleet(host, api.FleetName())
	if qualified || shortName == host {
		return hostNamed(ctx, api, shortName)
	}

	// The suffix may be part of the host's own name, so try the full name first.
	node, err := hostNamed(ctx, api, host)
	if targets.IsMissing(err) {
		return hostNamed(ctx, api, shortName)
	}
	return node, err
}

func nodeLookupRequest(name string) fleet.DescribeNodesRequest {
	return fleet.DescribeNodesRequest{Nodes: []string{name}, Brief: true}
}

// hostNamed finds one host by name or ID, using a stale read.
func hostNamed(ctx context.Context, api *client.Client, name string) (*fleet.NodeView, error) {
	var found fleet.DescribeNodesResult
	if err := ops.DescribeNodes.CallStale(ctx, api, nodeLookupRequest(name), &found); err != nil {
		return nil, err
	}
	return targets.Only(found.Nodes, name)
}

// withoutFleet removes the suffix .FLEET from a host name.
func withoutFleet(host, fleetName string) string {
	suffix := "." + fleetName
	nameLength := len(host) - len(suffix)
	if nameLength > 0 && strings.EqualFold(host[nameLength:], suffix) {
		return host[:nameLength]
	}
	return host
}
