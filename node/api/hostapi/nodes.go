package hostapi

import (
	"context"
	"iter"
	"slices"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/clusterview"
	"fleet/node/api/paging"
	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/spec/liveness"
	"fleet/node/ssm"
	"fleet/raftfsm/state"
)

const maxFilters = 20

func nodeView(cluster *clusterview.View, n *fleet.Node) fleet.NodeView {
	v := fleet.NodeView{
		InstanceId:   n.ID,
		Name:         n.Name,
		PublicKey:    n.Key[:],
		Address:      n.Address,
		Labels:       n.Labels,
		Role:         cluster.Role(n.ID),
		Leader:       cluster.Quorum.Leader == n.ID,
		PingStatus:   cluster.Ping(n.ID),
		ActivationId: n.Activation,
		Replaces:     n.Replaces,
		Enrolled:     fleet.InstantOf(n.Enrolled),
	}
	v.Reach, v.ReachVia = cluster.Reach(n.ID)

	if seen, ok := cluster.Seen[n.ID]; ok {
		v.AgentVersion = seen.Version
		v.Warnings = seen.Warnings
		if !seen.Program.IsZero() {
			v.AgentDigest = seen.Program.String()
		}
		if seen.Starts >= fleet.UnstableStarts {
			v.Warnings = append(slices.Clone(v.Warnings), fleet.WarnUnstable)
		}
		if !seen.LastSeen.IsZero() {
			v.LastPing = fleet.InstantOf(seen.LastSeen.UnixNano())
		}
	}
	return v
}

// isFlapping reports whether an offline host has returned only briefly since it was first lost, and that
// was longer ago than a reboot takes.
func (h *Handlers) isFlapping(v state.View, cluster *clusterview.View, id fleet.NodeID) bool {
	if cluster.Ping(id) != fleet.PingConnectionLost {
		return false
	}
	lost := events.LostSince(v, id)
	if lost == 0 {
		return false
	}

	// Compare ages, because the report has fleet time, and the heartbeat has a voter's clock.
	sinceLost := h.FleetTime().Sub(time.Unix(0, lost))
	sinceSeen := cluster.Now.Sub(cluster.Seen[id].LastSeen)
	return sinceLost >= liveness.RebootGrace && sinceSeen < sinceLost
}

// DescribeNodes lists the visible hosts, either enrolled or removed.
func (h *Handlers) DescribeNodes(ctx context.Context, c *apicall.Call, store *state.Store,
	req *fleet.DescribeNodesRequest) (*fleet.DescribeNodesResult, error) {
	size, err := paging.Size(req.MaxResults, 1, clusterview.MaxNodesPage)
	if err != nil {
		return nil, err
	}
	if req.Removed && len(req.PingStatus) > 0 {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.ValidationException, "Removed and PingStatus are mutually exclusive")
	}

	if req.Removed {
		req.Brief = true // removed hosts have no live status
	}
	nodes, err := candidateNodes(c, store, req)
	if err != nil {
		return nil, err
	}

	if len(req.Labels) > maxFilters || len(req.PingStatus) > maxFilters {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.ValidationException, "more than %d filters of the same type", maxFilters)
	}
	if req.Brief && len(req.PingStatus) > 0 {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.ValidationException, "Brief and PingStatus are mutually exclusive")
	}

	// The live status comes from the other voters. A brief listing does without it.
	cluster := &clusterview.View{}
	if !req.Brief {
		if cluster, err = h.Cluster.ForPage(ctx, req.NextToken); err != nil {
			return nil, err
		}
	}
	page, next, err := c.Scope.PageOfNodes(nodes, req.NextToken, size, func(n *fleet.Node) bool {
		statusMatches := len(req.PingStatus) == 0 || slices.Contains(req.PingStatus, cluster.Ping(n.ID))
		return statusMatches && fleet.HasLabels(n.Labels, req.Labels)
	})
	if err != nil {
		return nil, err
	}

	result := &fleet.DescribeNodesResult{Nodes: make([]fleet.NodeView, 0, len(page)), NextToken: next}
	locks := store.LockHolds()
	for _, n := range page {
		v := nodeView(cluster, n)
		v.Replaces = c.Scope.Mention(v.Replaces)
		v.ReachVia = c.Scope.Mention(v.ReachVia)
		v.Holds = append(store.HostHolds(n.ID), locks[n.ID]...)
		v.Flapping = h.isFlapping(store.View, cluster, n.ID)
		v.ReportedOffline = fleet.InstantOf(events.LostSince(store.View, n.ID))
		if req.Brief {
			// nodeView derived these from the empty view, so they mean nothing.
			v.Role, v.PingStatus, v.Reach, v.ReachVia = "", "", "", ""
		}
		if h.InventoryDB != nil {
			v.Platform = h.InventoryDB.OtherPlatform(n.ID)
		}
		if req.Removed {
			v.Removed = removedView(c.Scope.Removal(n.ID))
		}
		result.Nodes = append(result.Nodes, v)
	}

	for _, n := range c.Scope.ExcludedVoters() {
		if len(req.Labels) > 0 && fleet.HasLabels(n.Labels, req.Labels) {
			result.ExcludedVoters = append(result.ExcludedVoters, n.ID)
		}
	}
	return result, nil
}

// candidateNodes returns the hosts to page through, in the form that Scope.PageOfNodes takes. That
// skips hidden hosts and those of earlier pages, so the candidates may include both.
func candidateNodes(c *apicall.Call, store *state.Store, req *fleet.DescribeNodesRequest) (func(after string) iter.Seq[*fleet.Node], error) {
	if len(req.Nodes) == 0 && !req.Removed {
		return store.NodesAfter, nil
	}

	registry := c.Scope.Enrolled()
	if req.Removed {
		registry = c.Scope.Removed()
	}
	found, err := registry.Lookup(req.Nodes) // all of them, if none is named
	if err != nil {
		return nil, err
	}
	return func(string) iter.Seq[*fleet.Node] { return slices.Values(found) }, nil
}

func removedView(r *fleet.Removal) *fleet.RemovedView {
	return &fleet.RemovedView{At: fleet.InstantOf(r.At), Operator: r.Operator, ReplacedBy: r.ReplacedBy}
}
