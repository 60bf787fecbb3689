package targets

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/liveness"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// Describe returns all nodes that match the request.
func Describe(ctx context.Context, api *client.Client, req fleet.DescribeNodesRequest) ([]fleet.NodeView, error) {
	return operator.List(ctx, api, ops.DescribeNodes, &req, &req.NextToken,
		func(p *fleet.DescribeNodesResult) ([]fleet.NodeView, string) { return p.Nodes, p.NextToken })
}

// CheckReadable returns an error if the hosts cannot be listed now. It predicts a denial
// instead of causing one.
func CheckReadable(ctx context.Context, api *client.Client) error {
	access, err := AccessOf(ctx, api)
	if err != nil {
		return err
	}
	if err := access.Check(policy.Request{Operation: policy.ReadHosts}, nil); err != nil {
		return err
	}
	return ops.DescribeNodes.Call(ctx, api, fleet.DescribeNodesRequest{Brief: true, MaxResults: 1}, nil)
}

// Names returns the name of each node, or its ID if it has none.
func Names(nodes []fleet.NodeView) []string {
	return operator.Map(nodes, func(n fleet.NodeView) string { return cmp.Or(n.Name, string(n.InstanceId)) })
}

// NamesByID maps the ID of each node to its name.
func NamesByID(nodes []fleet.NodeView) map[fleet.NodeID]string {
	names := map[fleet.NodeID]string{}
	for _, n := range nodes {
		names[n.InstanceId] = n.Name
	}
	return names
}

// ByName orders nodes by name, with web2 before web10, and then by ID.
func ByName(a, b fleet.NodeView) int {
	return cmp.Or(nodeset.Compare(a.Name, b.Name), cmp.Compare(a.InstanceId, b.InstanceId))
}

// IDs returns the ID of each node.
func IDs(nodes []fleet.NodeView) []string {
	return operator.Map(nodes, func(n fleet.NodeView) string { return string(n.InstanceId) })
}

// One finds a single node by name or ID.
func One(ctx context.Context, api *client.Client, name string, brief bool) (*fleet.NodeView, error) {
	nodes, err := Describe(ctx, api, fleet.DescribeNodesRequest{Nodes: []string{name}, Brief: brief})
	if err != nil {
		return nil, err
	}
	return Only(nodes, name)
}

// OneOrRemoved is One, but also finds a removed host by its ID or former name. Such a
// host has Removed set.
func OneOrRemoved(ctx context.Context, api *client.Client, name string, brief bool) (*fleet.NodeView, error) {
	n, err := One(ctx, api, name, brief)
	if !IsMissing(err) {
		return n, err
	}

	removed, removedErr := Describe(ctx, api, fleet.DescribeNodesRequest{Nodes: []string{name}, Removed: true})
	if removedErr != nil {
		return nil, err // report that the host is missing, not that the fallback failed
	}
	return Only(removed, name)
}

// Only returns the single node that matched name. If several did, the error lists their IDs.
func Only(nodes []fleet.NodeView, name string) (*fleet.NodeView, error) {
	if len(nodes) == 1 {
		return &nodes[0], nil
	}
	return nil, fleet.Errorf(fleet.Conflict, "%d hosts are named %s", len(nodes), name).
		WithHint("specify an ID (%s), or rename one host: fleet node rename ID NAME", strings.Join(IDs(nodes), ", "))
}

// HasAny reports whether a node matches any of the filters.
func HasAny(n fleet.NodeView, filters []fleet.LabelFilter) bool {
	return slices.ContainsFunc(filters, func(f fleet.LabelFilter) bool { return fleet.HasLabels(n.Labels, []fleet.LabelFilter{f}) })
}

// heartbeatGrace is how late a heartbeat may be before a strict check counts it as missed.
const heartbeatGrace = 5 * time.Second

// MissedHeartbeat reports whether a host's heartbeat was overdue at the time its view was requested.
func MissedHeartbeat(n fleet.NodeView, asked time.Time) bool {
	return asked.Sub(time.Unix(0, n.LastPing.Nanos())) > liveness.HeartbeatInterval+heartbeatGrace
}

// maxLookups is how many hosts one request can name. Each request makes the voters exchange all
// heartbeats, so it is cheaper to list the fleet than to name more hosts.
const maxLookups = 1000

// Offline returns those of the hosts that are offline. If strict, one missed heartbeat
// is enough.
func Offline(ctx context.Context, api *client.Client, hosts map[fleet.NodeID]string, strict bool) (map[fleet.NodeID]fleet.NodeView, error) {
	found := map[fleet.NodeID]fleet.NodeView{}
	var req fleet.DescribeNodesRequest
	switch {
	case len(hosts) == 0:
		return found, nil
	case len(hosts) <= maxLookups:
		req.Nodes = operator.Map(slices.Sorted(maps.Keys(hosts)), func(id fleet.NodeID) string { return string(id) })
	case !strict:
		// A strict check cannot use this filter: a host that has missed one heartbeat is still online.
		req.PingStatus = []string{fleet.PingConnectionLost, fleet.PingUnknown}
	}

	asked := api.Time()
	nodes, err := Describe(ctx, api, req)
	if err != nil {
		return nil, err
	}

	for _, n := range nodes {
		if _, wanted := hosts[n.InstanceId]; !wanted {
			continue
		}
		if n.PingStatus != fleet.PingOnline || (strict && MissedHeartbeat(n, asked)) {
			found[n.InstanceId] = n
		}
	}
	return found, nil
}
