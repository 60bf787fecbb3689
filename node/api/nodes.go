package api

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/api/paging"
	"fleet/node/cluster/control"
	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/node/spec/nodeset"
	"fleet/node/ssm"
	"fleet/raftfsm/state"
)

const (
	maxNodesPage  = 1000
	maxFilters    = 20
	maxNodeFilter = 1000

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

func nodeKey(n *fleet.Node) string { return string(n.ID) }

func describeNodes(ctx context.Context, c *call, store *state.Store,
	req *fleet.DescribeNodesRequest) (*fleet.DescribeNodesResult, error) {
	size, err := paging.Size(req.MaxResults, 1, maxNodesPage)
	if err != nil {
		return nil, err
	}
	if req.Removed && len(req.PingStatus) > 0 {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.ValidationException, "Removed and PingStatus are mutually exclusive")
	}

	all := c.scope.enrolled()
	if req.Removed {
		all = removedNodes(c.scope)
		req.Brief = true // removed hosts have no live status
	}
	nodes := store.NodesAfter // pageOfNodes leaves out the hidden ones
	if len(req.Nodes) > 0 || req.Removed {
		named, err := namedNodes(all, req.Nodes)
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
	page, next, err := c.scope.pageOfNodes(nodes, req.NextToken, size, func(n *fleet.Node) bool {
		statusMatches := len(req.PingStatus) == 0 || slices.Contains(req.PingStatus, cluster.ping(n.ID))
		return statusMatches && fleet.HasLabels(n.Labels, req.Labels)
	})
	if err != nil {
		return nil, err
	}

	result := &fleet.DescribeNodesResult{Nodes: make([]fleet.NodeView, 0, len(page)), NextToken: next}
	for _, n := range page {
		v := cluster.view(n)
		v.Replaces = c.scope.mention(v.Replaces)
		v.ReachVia = c.scope.mention(v.ReachVia)
		if req.Brief {
			v.Role, v.PingStatus, v.Reach, v.ReachVia = "", "", "", ""
		}
		if c.cfg.Facts != nil {
			v.Platform = c.cfg.Facts.OtherPlatform(n.ID)
		}
		if req.Removed {
			v.Removed = removedView(c.scope.removal(n.ID))
		}
		result.Nodes = append(result.Nodes, v)
	}
	return result, nil
}

// registry is a list of nodes in which names are looked up.
type registry struct {
	scope   *scope
	node    func(fleet.NodeID) *fleet.Node
	named   func(string) []*fleet.Node
	list    func() []*fleet.Node
	removal func(fleet.NodeID) *fleet.Removal // nil if the registry itself lists removed nodes
}

// removedNodes returns the last known rows of removed hosts.
func removedNodes(s *scope) registry {
	var rows []*fleet.Node
	for _, r := range s.store.Removals() {
		rows = append(rows, &r.Node)
	}
	rows = s.visible(rows)

	return registry{
		scope: s,
		node: func(id fleet.NodeID) *fleet.Node {
			if r := s.removal(id); r != nil {
				return &r.Node
			}
			return nil
		},
		named: func(name string) (found []*fleet.Node) {
			for _, n := range rows {
				if n.Name == name {
					found = append(found, n)
				}
			}
			return found
		},
		list: func() []*fleet.Node { return rows },
	}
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

// noNode returns a not-found error that suggests a similar name, if there is one.
func noNode(in registry, name string) error {
	const hint = "list them with: fleet node ls"
	e := fleet.CodeErrorf(fleet.NotFound, ssm.InvalidInstanceId, "host %.80q not found", name)
	if in.scope.readable != nil {
		e = in.scope.noHost(name)
	}

	var known []string
	for _, n := range in.list() {
		known = append(known, n.Name)
	}
	if near := nodeset.NearestHost(known, name, in.scope.readable != nil); near != "" {
		return e.WithHint("did you mean %s? "+hint, near)
	}
	return e.WithHint(hint)
}

// namedNodes finds nodes by ID or name, in order of their IDs; all nodes when
// none is named. A name finds all hosts that have it.
func namedNodes(in registry, names []string) ([]*fleet.Node, error) {
	if len(names) == 0 {
		return in.list(), nil
	}
	if len(names) > maxNodeFilter {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.ValidationException, "%d names exceed the limit of %d",
			len(names), maxNodeFilter)
	}

	found := map[fleet.NodeID]*fleet.Node{}
	for _, name := range names {
		matches, err := in.find(name)
		if err != nil {
			return nil, err
		}
		for _, n := range matches {
			found[n.ID] = n
		}
	}
	return slices.SortedFunc(maps.Values(found), func(a, b *fleet.Node) int { return cmp.Compare(a.ID, b.ID) }), nil
}

// find returns the node with an ID, or all nodes with a name. It fails if there are none.
func (in registry) find(name string) ([]*fleet.Node, error) {
	if id, err := fleet.ParseNodeID(name); err == nil {
		if n := in.node(id); n != nil {
			return []*fleet.Node{n}, nil
		}
		if in.removal != nil && in.removal(id) != nil {
			return nil, fleet.CodeErrorf(fleet.NotFound, ssm.InvalidInstanceId, "%s", state.RemovedText(in.removal(id))).
				WithHint("show its record with: fleet node show %s", id)
		}
	} else if exact := in.named(name); len(exact) > 0 {
		return exact, nil
	}

	// Host names are case-insensitive.
	var matches []*fleet.Node
	for _, n := range in.list() {
		if strings.EqualFold(n.Name, name) {
			matches = append(matches, n)
		}
	}
	if len(matches) == 0 {
		return nil, noNode(in, name)
	}
	return matches, nil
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
	page, next, err := c.scope.pageOfNodes(store.NodesAfter, req.NextToken, size, func(n *fleet.Node) bool {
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

	if !c.scope.sees(id) {
		return nil, c.scope.noHost(string(id))
	}
	n := store.Node(id)
	if n == nil {
		return nil, fleet.CodeErrorf(fleet.NotFound, ssm.InvalidResourceId, "host %s not found", id)
	}
	return &ssm.ListTagsForResourceResult{TagList: ssmview.Tags(n.Labels)}, nil
}
