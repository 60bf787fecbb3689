package api

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"fleet/node/api/paging"
	"fleet/node/cluster/control"
	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/node/ssm"
	"fleet/raftfsm/state"
)

const (
	maxNodesPage = 1000
	maxFilters   = 20

	// SSM's limits for DescribeInstanceInformation.
	minInstancesPage = 5
	maxInstancesPage = 50
	maxFilterValues  = 100
)

// clusterView is the recent heartbeats and quorum status, which are not part of the replicated state.
type clusterView struct {
	seen   map[fleet.NodeID]presence.Seen
	quorum control.QuorumView
	now    time.Time
	lost   time.Duration
}

// fetchClusterView fetches the heartbeats and the quorum status concurrently, because either
// may wait for an unreachable voter.
func (c *call) fetchClusterView(ctx context.Context) (*clusterView, error) {
	s := &clusterView{now: c.cfg.Now(), lost: c.cfg.Lost}
	var err error
	var wg sync.WaitGroup
	wg.Go(func() { s.seen = c.cfg.Control.Presence(ctx) })
	wg.Go(func() { s.quorum, err = c.cfg.Control.Quorum(ctx) })
	wg.Wait()
	return s, err
}

// ping returns a host's ping status.
func (s *clusterView) ping(id fleet.NodeID) string {
	seen, ok := s.seen[id]
	switch {
	case !ok || seen.LastSeen.IsZero():
		return fleet.PingUnknown
	case !seen.Online(s.now, s.lost):
		return fleet.PingConnectionLost
	}
	return fleet.PingOnline
}

func (s *clusterView) role(id fleet.NodeID) string {
	for _, server := range s.quorum.Servers {
		if server.ID == id {
			if server.Voter {
				return fleet.RoleNameVoter
			}
			return fleet.RoleNameEligible
		}
	}
	return fleet.RoleNameAgent
}

func (s *clusterView) view(n *fleet.Node) fleet.NodeView {
	v := fleet.NodeView{
		InstanceId:   n.ID,
		Name:         n.Name,
		PublicKey:    n.Key[:],
		Address:      n.Address,
		Labels:       n.Labels,
		Role:         s.role(n.ID),
		Leader:       s.quorum.Leader == n.ID,
		PingStatus:   s.ping(n.ID),
		ActivationId: n.Activation,
		Replaces:     n.Replaces,
		Enrolled:     fleet.InstantOf(n.Enrolled),
	}
	v.Reach, v.ReachVia = s.reach(n.ID)

	if seen, ok := s.seen[n.ID]; ok {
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

// reach returns the leader's route to a host, based on the voters' reports.
func (s *clusterView) reach(id fleet.NodeID) (how string, via fleet.NodeID) {
	byVoter := s.seen[id].Reach
	leader := byVoter[s.quorum.Leader]

	// Any other voter to which the host has a reverse connection can relay.
	var others []fleet.NodeID
	for voter, r := range byVoter {
		if r.Reverse && voter != s.quorum.Leader {
			others = append(others, voter)
		}
	}
	slices.Sort(others)

	hasLeader := s.quorum.Leader != ""
	anyReverse := leader.Reverse || len(others) > 0
	switch {
	case hasLeader && !anyReverse && s.ping(id) == fleet.PingConnectionLost:
		return fleet.ReachUnreachable, "" // regardless of earlier dial results
	case leader.Dial == presence.DialOK:
		return fleet.ReachDirect, ""
	case leader.Reverse && leader.Dial == presence.NotDialled:
		return "", "" // the host has a reverse connection, but a direct dial has not been tried yet
	case leader.Reverse:
		return fleet.ReachReverse, ""
	case len(others) > 0 && hasLeader:
		return fleet.ReachRelayed, others[0]
	case leader.Dial == presence.DialFailed:
		return fleet.ReachUnreachable, ""
	}
	return "", ""
}

func describeNodes(ctx context.Context, c *call, store *state.Store,
	req *fleet.DescribeNodesRequest) (*fleet.DescribeNodesResult, error) {
	size, err := paging.Size(req.MaxResults, 1, maxNodesPage)
	if err != nil {
		return nil, err
	}
	if req.Removed && len(req.PingStatus) > 0 {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.ValidationException, "Removed and PingStatus are mutually exclusive")
	}

	all := c.scope.Enrolled()
	if req.Removed {
		all = c.scope.Removed()
		req.Brief = true // removed hosts have no live status
	}
	nodes := store.NodesAfter // pageOfNodes leaves out the hidden ones
	if len(req.Nodes) > 0 || req.Removed {
		named, err := all.Lookup(req.Nodes)
		if err != nil {
			return nil, err
		}
		nodes = func(string) iter.Seq[*fleet.Node] { return slices.Values(named) }
	}

	if len(req.Labels) > maxFilters || len(req.PingStatus) > maxFilters {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.ValidationException, "more than %d filters of the same type", maxFilters)
	}
	if req.Brief && len(req.PingStatus) > 0 {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.ValidationException, "Brief and PingStatus are mutually exclusive")
	}

	cluster := &clusterView{}
	if !req.Brief {
		if cluster, err = c.listing.forPage(ctx, req.NextToken, c.cfg.Now(), c.fetchClusterView); err != nil {
			return nil, err
		}
	}
	page, next, err := c.scope.PageOfNodes(nodes, req.NextToken, size, func(n *fleet.Node) bool {
		statusMatches := len(req.PingStatus) == 0 || slices.Contains(req.PingStatus, cluster.ping(n.ID))
		return statusMatches && fleet.HasLabels(n.Labels, req.Labels)
	})
	if err != nil {
		return nil, err
	}

	result := &fleet.DescribeNodesResult{Nodes: make([]fleet.NodeView, 0, len(page)), NextToken: next}
	for _, n := range page {
		v := cluster.view(n)
		v.Replaces = c.scope.Mention(v.Replaces)
		v.ReachVia = c.scope.Mention(v.ReachVia)
		if req.Brief {
			v.Role, v.PingStatus, v.Reach, v.ReachVia = "", "", "", ""
		}
		if c.cfg.Facts != nil {
			v.Platform = c.cfg.Facts.OtherPlatform(n.ID)
		}
		if req.Removed {
			v.Removed = removedView(c.scope.Removal(n.ID))
		}
		result.Nodes = append(result.Nodes, v)
	}
	return result, nil
}

func removedView(r *fleet.Removal) *fleet.RemovedView {
	return &fleet.RemovedView{At: fleet.InstantOf(r.At), Operator: r.Operator, ReplacedBy: r.ReplacedBy}
}

// nameOf returns the name of a current or removed host.
func nameOf(store *state.Store, id fleet.NodeID) string {
	if n := store.Node(id); n != nil {
		return n.Name
	}
	if r := store.Removal(id); r != nil {
		return r.Node.Name
	}
	return ""
}

func describeInstanceInformation(ctx context.Context, c *call, store *state.Store,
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

	cluster, err := c.listing.forPage(ctx, req.NextToken, c.cfg.Now(), c.fetchClusterView)
	if err != nil {
		return nil, err
	}
	activations := &ssmview.Activations{View: store.View}
	var invalid error
	page, next, err := c.scope.PageOfNodes(store.NodesAfter, req.NextToken, size, func(n *fleet.Node) bool {
		// Try every filter even after a mismatch, to find the invalid ones.
		keep := true
		for _, f := range filters {
			matches, err := cluster.matches(n, f, activations)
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
		list = append(list, cluster.information(n, activations))
	}
	return &ssm.DescribeInstanceInformationResult{InstanceInformationList: list, NextToken: next}, nil
}

// information converts a node to SSM's format. SSM has no status for a host that has not sent
// a heartbeat yet; Inactive is the closest.
func (s *clusterView) information(n *fleet.Node, activations *ssmview.Activations) ssm.InstanceInformation {
	v := s.view(n)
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

func (s *clusterView) matches(n *fleet.Node, f ssm.InstanceInformationStringFilter, activations *ssmview.Activations) (bool, error) {
	switch f.Key {
	case "PingStatus":
		return slices.Contains(f.Values, pingOf(s.ping(n.ID))), nil
	case "AgentVersion":
		return slices.Contains(f.Values, s.seen[n.ID].Version), nil
	}
	return ssmview.MatchesInstance(n, f, activations)
}

func listTagsForResource(_ context.Context, c *call, store *state.Store,
	req *ssm.ListTagsForResourceRequest) (*ssm.ListTagsForResourceResult, error) {
	if req.ResourceType != ssm.ResourceManagedInstance {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidResourceType, "resource type %.80q does not support tags: use %s",
			req.ResourceType, ssm.ResourceManagedInstance)
	}
	id, err := fleet.ParseNodeID(req.ResourceId)
	if err != nil {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidResourceId, "%v", err)
	}

	if !c.scope.Sees(id) {
		return nil, c.scope.NoHost(string(id))
	}
	n := store.Node(id)
	if n == nil {
		return nil, fleet.CodeErrorf(fleet.NotFound, ssm.InvalidResourceId, "host %s not found", id)
	}
	return &ssm.ListTagsForResourceResult{TagList: ssmview.Tags(n.Labels)}, nil
}
