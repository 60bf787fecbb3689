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
	"fleet/node/ssm"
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
	if IsMissing(err) {
		req := fleet.DescribeNodesRequest{Nodes: []string{name}, Removed: true}
		if removed, failed := Describe(ctx, api, req); failed == nil {
			return Only(removed, name)
		}
	}
	return n, err
}

// Only returns the single node that matched name. If several did, the error lists their IDs.
func Only(nodes []fleet.NodeView, name string) (*fleet.NodeView, error) {
	if len(nodes) == 1 {
		return &nodes[0], nil
	}
	return nil, fleet.Errorf(fleet.Conflict, "%d hosts are named %s", len(nodes), name).
		WithHint("specify an ID (%s), or rename one host: fleet node rename ID NAME", strings.Join(IDs(nodes), ", "))
}

// ProposeLabels sends only the labels that would change, and reads nothing. It is the rehearsal of ChangeLabels.
func ProposeLabels(ctx context.Context, api *client.Client, nodes []fleet.NodeView, set []ssm.Tag, remove []string) (err error) {
	const kind = ssm.ResourceManagedInstance

	// Every request is sent, even after an error. The first error is returned.
	for _, n := range nodes {
		id := string(n.InstanceId)
		if tags := slices.DeleteFunc(slices.Clone(set), alreadySet(n)); len(tags) > 0 {
			req := ssm.AddTagsToResourceRequest{ResourceType: kind, ResourceId: id, Tags: tags}
			addErr := ops.AddTagsToResource.Call(ctx, api, req, nil)
			err = cmp.Or(err, addErr)
		}
		if keys := slices.DeleteFunc(slices.Clone(remove), alreadyAbsent(n)); len(keys) > 0 {
			req := ssm.RemoveTagsFromResourceRequest{ResourceType: kind, ResourceId: id, TagKeys: keys}
			removeErr := ops.RemoveTagsFromResource.Call(ctx, api, req, nil)
			err = cmp.Or(err, removeErr)
		}
	}
	return err
}

// alreadySet returns a test for the labels that n has with the same value.
func alreadySet(n fleet.NodeView) func(ssm.Tag) bool {
	return func(t ssm.Tag) bool {
		value, has := n.Labels[t.Key]
		return has && value == t.Value
	}
}

// alreadyAbsent returns a test for the label keys that n does not have.
func alreadyAbsent(n fleet.NodeView) func(string) bool {
	return func(key string) bool {
		_, has := n.Labels[key]
		return !has
	}
}

// ChangeLabels sets and removes labels on a host, and returns the resulting labels. Unchanged
// labels are sent too, so that labels set by an earlier release get a signature. They are
// omitted only if the caller may not change a label that roles use.
func ChangeLabels(ctx context.Context, api *client.Client, n fleet.NodeView, set []ssm.Tag,
	remove []string) (tags ssm.ListTagsForResourceResult, err error) {
	const kind = ssm.ResourceManagedInstance
	id := string(n.InstanceId)

	err = sendChanges(set, alreadySet(n), func(set []ssm.Tag) error {
		req := ssm.AddTagsToResourceRequest{ResourceType: kind, ResourceId: id, Tags: set}
		return ops.AddTagsToResource.Call(ctx, api, req, nil)
	})
	if err != nil {
		return tags, err
	}

	err = sendChanges(remove, alreadyAbsent(n), func(keys []string) error {
		req := ssm.RemoveTagsFromResourceRequest{ResourceType: kind, ResourceId: id, TagKeys: keys}
		return ops.RemoveTagsFromResource.Call(ctx, api, req, nil)
	})
	if err != nil {
		return tags, err
	}

	err = ops.ListTagsForResource.Call(ctx, api, ssm.ListTagsForResourceRequest{ResourceType: kind, ResourceId: id}, &tags)
	if fleet.KindOf(err) != fleet.Denied {
		return tags, err
	}

	// The new labels put the host outside the caller's roles, so they cannot be read back. Compute
	// them locally.
	labels := map[string]string{}
	maps.Copy(labels, n.Labels)
	for _, t := range set {
		labels[t.Key] = t.Value
	}
	maps.DeleteFunc(labels, func(key, _ string) bool { return slices.Contains(remove, key) })
	tags.TagList = operator.Map(slices.Sorted(maps.Keys(labels)), func(key string) ssm.Tag {
		return ssm.Tag{Key: key, Value: labels[key]}
	})
	return tags, nil
}

// sendChanges sends label changes. If a label is reserved, it retries without the unchanged ones.
func sendChanges[T any](changes []T, unchanged func(T) bool, send func([]T) error) error {
	if len(changes) == 0 {
		return nil
	}

	err := send(changes)
	reserved := fleet.KindOf(err) == fleet.Denied && fleet.ReservedLabel.In(err)
	if !reserved || !slices.ContainsFunc(changes, unchanged) {
		return err
	}
	return sendChanges(slices.DeleteFunc(slices.Clone(changes), unchanged), unchanged, send)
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
