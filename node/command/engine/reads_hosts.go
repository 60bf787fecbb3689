package engine

// Reads of hosts and their labels.

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strings"

	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/node/spec/tagkey"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

const describeHosts = "DescribeInstanceInformation"

// patchGroupTag is SSM's name for the label definition.PatchGroup.
const patchGroupTag = "Patch Group"

// labelKey returns the label for a key in a runbook, which can also be the key of a tag.
func (r *run) labelKey(key string) string {
	if r.Features() < entry.RunbookLevel {
		return key
	}
	return tagkey.Either(key)
}

// readableHosts returns the hosts with the given IDs or names that the owner may read, sorted by ID.
func (r *run) readableHosts(names ...string) []*fleet.Node {
	readable := r.readableHostFilter(policy.Request{Operation: policy.ReadHosts})
	var found []*fleet.Node
	add := func(nodes ...*fleet.Node) bool {
		before := len(found)
		found = append(found, slices.DeleteFunc(nodes, func(n *fleet.Node) bool { return n == nil || !readable(n) })...)
		return len(found) > before
	}

	// A name without an exact match is compared again, ignoring case.
	otherCase := map[string]bool{}
	for _, name := range names {
		name = strings.TrimSpace(name)
		if id, err := fleet.ParseNodeID(name); err == nil {
			add(r.Node(id))
			continue
		}
		if matched := add(r.NodesByName(name)...); !matched {
			otherCase[strings.ToLower(name)] = true
		}
	}
	if len(otherCase) > 0 {
		for _, n := range r.Nodes() {
			if otherCase[strings.ToLower(n.Name)] {
				add(n)
			}
		}
	}

	slices.SortFunc(found, func(a, b *fleet.Node) int { return cmp.Compare(a.ID, b.ID) })
	return slices.Compact(found)
}

// readableHost returns the only host with an ID or name.
func (r *run) readableHost(field, name string) (*fleet.Node, error) {
	switch found := r.readableHosts(name); len(found) {
	case 0:
		return nil, fleet.Errorf(fleet.NotFound, "%s: host %.80q does not exist, or operator %q may not read it",
			field, name, r.owner.Name)
	case 1:
		return found[0], nil
	default:
		return nil, fleet.Errorf(fleet.Conflict, "%s: %d hosts have the name %.80q: use an ID", field, len(found), name)
	}
}

// A hostQuery is the filters of DescribeInstanceInformation, divided by how they are applied.
type hostQuery struct {
	names   [][]string // looked up by index
	filters []ssm.InstanceInformationStringFilter
	pings   [][]string // checked last, because the leader must list each offline host for the voters
}

func (q *hostQuery) add(key string, values []string, activations *ssmview.Activations) error {
	if len(values) == 0 || len(values) > runbook.MaxListed {
		return fleet.Errorf(fleet.Invalid, "filter %.80q has %d values: expected 1 to %d", key, len(values), runbook.MaxListed)
	}

	switch key {
	case "InstanceIds", "SourceIds":
		q.names = append(q.names, values)
		return nil
	case "PingStatus":
		for _, value := range values {
			if value != ssm.PingOnline && value != ssm.PingConnectionLost && value != ssm.PingInactive {
				return fleet.Errorf(fleet.Invalid, "invalid PingStatus %.80q: expected %s or %s",
					value, ssm.PingOnline, ssm.PingConnectionLost)
			}
		}
		q.pings = append(q.pings, values)
		return nil
	case "tag:" + patchGroupTag:
		key = "tag:" + definition.PatchGroup
	case "tag-key":
		if slices.Contains(values, patchGroupTag) {
			values = append(values, definition.PatchGroup)
		}
	}

	// Try the filter on an empty host, so that an unsupported key fails even if no host is a candidate.
	f := ssm.InstanceInformationStringFilter{Key: key, Values: values}
	if _, err := ssmview.MatchesInstance(&fleet.Node{}, f, activations); err != nil {
		return fleet.Errorf(fleet.Invalid,
			"%v: expected InstanceIds, tag:KEY, tag-key, PingStatus, ActivationIds, IamRole or ResourceType", err)
	}
	q.filters = append(q.filters, f)
	return nil
}

// candidates returns the readable hosts that all InstanceIds filters name, by ID.
func (q *hostQuery) candidates(r *run) []*fleet.Node {
	if len(q.names) == 0 {
		readable := r.readableHostFilter(policy.Request{Operation: policy.ReadHosts})
		return slices.DeleteFunc(r.Nodes(), func(n *fleet.Node) bool { return !readable(n) })
	}

	nodes := r.readableHosts(q.names[0]...)
	for _, names := range q.names[1:] {
		also := r.readableHosts(names...)
		nodes = slices.DeleteFunc(nodes, func(n *fleet.Node) bool { return !slices.Contains(also, n) })
	}
	return nodes
}

// passesFilters reports whether a host matches all of q.filters.
func (q *hostQuery) passesFilters(n *fleet.Node, activations *ssmview.Activations) bool {
	for _, f := range q.filters {
		if matches, err := ssmview.MatchesInstance(n, f, activations); err != nil || !matches {
			return false
		}
	}
	return true
}

// parseHostQuery combines both filter lists of a request.
func (r *run) parseHostQuery(req *ssm.DescribeInstanceInformationRequest, activations *ssmview.Activations) (*hostQuery, error) {
	filters := req.Filters
	for _, f := range req.InstanceInformationFilterList {
		filters = append(filters, ssm.InstanceInformationStringFilter{Key: f.Key, Values: f.ValueSet})
	}

	q := &hostQuery{}
	for _, f := range filters {
		if key, isTag := strings.CutPrefix(f.Key, "tag:"); isTag {
			f.Key = "tag:" + r.labelKey(key)
		} else if f.Key == "tag-key" {
			for i, key := range f.Values {
				f.Values[i] = r.labelKey(key)
			}
		}
		if err := q.add(f.Key, f.Values, activations); err != nil {
			return nil, err
		}
	}
	return q, nil
}

func (r *run) describeInstances(req *ssm.DescribeInstanceInformationRequest) (any, error) {
	activations := &ssmview.Activations{View: r.View}
	q, err := r.parseHostQuery(req, activations)
	if err != nil {
		return nil, err
	}

	type instance struct {
		ssm.InstanceInformation
		PlatformType string `json:"PlatformType,omitempty"`
	}
	list := []instance{}
	for _, n := range q.candidates(r) {
		if !q.passesFilters(n, activations) {
			continue
		}

		ping := ssm.PingOnline
		if r.in.Offline(n.ID) {
			ping = ssm.PingConnectionLost
		}
		if slices.ContainsFunc(q.pings, func(wanted []string) bool { return !slices.Contains(wanted, ping) }) {
			continue
		}
		if len(list) == runbook.MaxListed {
			return nil, errTooMany("hosts", "add a filter")
		}

		info := instance{InstanceInformation: ssmview.Instance(n, activations)}
		info.PingStatus = ping
		if r.Features() >= entry.RunbookLevel {
			info.PlatformType = r.in.Platform(n.ID)
		}
		list = append(list, info)
	}
	return map[string]any{"InstanceInformationList": list}, nil
}

// trustCommitted marks outputs of describeHosts as not host-controlled if they do not depend
// on host-chosen names, addresses or platforms. Later steps can then use the returned IDs as targets.
func trustCommitted(outputs map[string]runbook.Value, s *runbook.Step, response any, request runbook.Origin) {
	fields, _ := response.(map[string]any)
	hosts, _ := fields["InstanceInformationList"].([]any)

	blanked := make([]any, len(hosts))
	for i := range hosts {
		host := maps.Clone(hosts[i].(map[string]any))
		host["Name"] = ""
		host["ComputerName"] = ""
		host["IPAddress"] = ""
		if host["PlatformType"] != nil {
			host["PlatformType"] = ""
		}
		blanked[i] = host
	}
	trustUnchanged(outputs, s, map[string]any{"InstanceInformationList": blanked}, request)
}

// trustUnchanged trusts the outputs that are the same in a response without host-chosen values.
func trustUnchanged(outputs map[string]runbook.Value, s *runbook.Step, blanked any, request runbook.Origin) {
	committed, err := s.Results(valueOf(blanked, max(fleet.FromFleet, request)))
	if err != nil { // a selector depends on a name or an address
		return
	}
	for name, value := range committed {
		if reflect.DeepEqual(value.Data, outputs[name].Data) {
			outputs[name] = value
		}
	}
}

func (r *run) listTags(req *ssm.ListTagsForResourceRequest) (any, error) {
	if req.ResourceType != ssm.ResourceManagedInstance {
		return nil, fleet.Errorf(fleet.Invalid, "unsupported ResourceType %.80q: expected %s",
			req.ResourceType, ssm.ResourceManagedInstance)
	}

	n, err := r.readableHost("ResourceId", req.ResourceId)
	if err != nil {
		return nil, err
	}

	tags := ssmview.Tags(n.Labels)
	if r.Features() >= entry.RunbookLevel {
		for i := range tags {
			tags[i].Key = tagkey.Unescape(tags[i].Key)
		}
	}
	return ssm.ListTagsForResourceResult{TagList: tags}, nil
}
