package hostapi

import (
	"cmp"
	"context"
	"slices"

	"fleet/node/api/apicall"
	"fleet/node/api/clusterview"
	"fleet/node/api/paging"
	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/ssm"
	"fleet/raftfsm/state"
)

// SSM's limits for DescribeInstanceInformation.
const (
	minInstancesPage = 5
	maxInstancesPage = 50
	maxFilterValues  = 100
)

// DescribeInstanceInformation lists the visible hosts in SSM's format.
func (h *Handlers) DescribeInstanceInformation(ctx context.Context, c *apicall.Call, store *state.Store,
	req *ssm.DescribeInstanceInformationRequest) (*ssm.DescribeInstanceInformationResult, error) {
	size, err := paging.Size(req.MaxResults, minInstancesPage, maxInstancesPage)
	if err != nil {
		return nil, err
	}

	filters := req.Filters
	for _, f := range req.InstanceInformationFilterList {
		filters = append(filters, ssm.InstanceInformationStringFilter{Key: f.Key, Values: f.ValueSet})
	}
	for _, f := range filters {
		if len(f.Values) == 0 || len(f.Values) > maxFilterValues {
			return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidInstanceInformationFilterValue,
				"a filter must have 1 to %d values, but %.80q has %d", maxFilterValues, f.Key, len(f.Values))
		}
	}

	cluster, err := h.Cluster.ForPage(ctx, req.NextToken)
	if err != nil {
		return nil, err
	}
	activations := &ssmview.Activations{View: store.View}
	var invalid error
	page, next, err := c.Scope.PageOfNodes(store.NodesAfter, req.NextToken, size, func(n *fleet.Node) bool {
		// Try every filter even after a mismatch, to find the invalid ones.
		keep := true
		for _, f := range filters {
			matches, err := matchesFilter(cluster, n, f, activations)
			keep = keep && matches
			invalid = cmp.Or(invalid, err)
		}
		return keep
	})
	if invalid != nil {
		return nil, invalid
	}
	if err != nil {
		return nil, err
	}

	list := make([]ssm.InstanceInformation, 0, len(page))
	for _, n := range page {
		list = append(list, information(cluster, n, activations))
	}
	return &ssm.DescribeInstanceInformationResult{InstanceInformationList: list, NextToken: next}, nil
}

// information converts a node to SSM's format. SSM has no status for a host that has not sent
// a heartbeat yet; Inactive is the closest.
func information(cluster *clusterview.View, n *fleet.Node, activations *ssmview.Activations) ssm.InstanceInformation {
	v := nodeView(cluster, n)
	info := ssmview.Instance(n, activations)
	info.PingStatus = pingOf(v.PingStatus)
	info.LastPingDateTime = ssm.Time(v.LastPing)
	info.AgentVersion = v.AgentVersion
	return info
}

func pingOf(status string) string {
	if status == fleet.PingUnknown {
		return ssm.PingInactive
	}
	return status
}

func matchesFilter(cluster *clusterview.View, n *fleet.Node, f ssm.InstanceInformationStringFilter,
	activations *ssmview.Activations) (bool, error) {
	switch f.Key {
	case "PingStatus":
		return slices.Contains(f.Values, pingOf(cluster.Ping(n.ID))), nil
	case "AgentVersion":
		return slices.Contains(f.Values, cluster.Seen[n.ID].Version), nil
	}
	return ssmview.MatchesInstance(n, f, activations)
}

// ListTagsForResource returns a host's labels as SSM tags.
func (h *Handlers) ListTagsForResource(_ context.Context, c *apicall.Call, store *state.Store,
	req *ssm.ListTagsForResourceRequest) (*ssm.ListTagsForResourceResult, error) {
	if req.ResourceType != ssm.ResourceManagedInstance {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidResourceType, "resource type %.80q does not support tags: use %s",
			req.ResourceType, ssm.ResourceManagedInstance)
	}
	id, err := fleet.ParseNodeID(req.ResourceId)
	if err != nil {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidResourceId, "%v", err)
	}

	if !c.Scope.Sees(id) {
		return nil, c.Scope.NoHost(string(id))
	}
	n := store.Node(id)
	if n == nil {
		return nil, fleet.CodeErrorf(fleet.NotFound, ssm.InvalidResourceId, "host %s not found", id)
	}
	return &ssm.ListTagsForResourceResult{TagList: ssmview.Tags(n.Labels)}, nil
}
