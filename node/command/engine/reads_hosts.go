package engine

// This file answers a runbook's calls of the SSM operations DescribeInstanceInformation and
// ListTagsForResource. A run sees only the hosts that its owner may read.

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
)

const describeHosts = "DescribeInstanceInformation"

// patchGroupTag is SSM's name for the label definition.PatchGroup.
const patchGroupTag = "Patch Group"

// readableHosts returns the hosts with the given IDs or names that the owner may read, sorted by ID.
func (r *runbookRun) readableHosts(names ...string) []*fleet.Node {
	readable := r.readableHostFilter(policy.Request{Operation: policy.ReadHosts})
	hidden := func(n *fleet.Node) bool { return n == nil || !readable(n) }

	var found []*fleet.Node
	unmatched := map[string]bool{} // in lowercase
	for _, name := range names {
		name = strings.TrimSpace(name)
		if id, err := fleet.ParseNodeID(name); err == nil {
			if n := r.Node(id); !hidden(n) {
				found = append(found, n)
			}
			continue
		}

		matches := slices.DeleteFunc(r.NodesByName(name), hidden)
		if len(matches) == 0 {
			unmatched[strings.ToLower(name)] = true
		}
		found = append(found, matches...)
	}

	// A name without an exact match is compared again, ignoring case.
	if len(unmatched) > 0 {
		for _, n := range r.Nodes() {
			if unmatched[strings.ToLower(n.Name)] && !hidden(n) {
				found = append(found, n)
			}
		}
	}

	slices.SortFunc(found, func(a, b *fleet.Node) int { return cmp.Compare(a.ID, b.ID) })
	return slices.Compact(found)
}

// readableHost returns the only host with an ID or name.
func (r *runbookRun) readableHost(field, name string) (*fleet.Node, error) {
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
// A host must match every filter, and matches one if it has any of its values.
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
func (q *hostQuery) candidates(r *runbookRun) []*fleet.Node {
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

// allowsPing reports whether all PingStatus filters list a status.
func (q *hostQuery) allowsPing(status string) bool {
	for _, wanted := range q.pings {
		if !slices.Contains(wanted, status) {
			return false
		}
	}
	return true
}

// parseHostQuery combines both filter lists of a request.
func parseHostQuery(req *ssm.DescribeInstanceInformationRequest, activations *ssmview.Activations) (*hostQuery, error) {
	filters := req.Filters
	for _, f := range req.InstanceInformationFilterList {
		filters = append(filters, ssm.InstanceInformationStringFilter{Key: f.Key, Values: f.ValueSet})
	}

	q := &hostQuery{}
	for _, f := range filters {
		if key, isTag := strings.CutPrefix(f.Key, "tag:"); isTag {
			f.Key = "tag:" + tagkey.Either(key)
		} else if f.Key == "tag-key" {
			for i, key := range f.Values {
				f.Values[i] = tagkey.Either(key)
			}
		}
		if err := q.add(f.Key, f.Values, activations); err != nil {
			return nil, err
		}
	}
	return q, nil
}

func (r *runbookRun) describeInstances(req *ssm.DescribeInstanceInformationRequest) (any, error) {
	activations := &ssmview.Activations{View: r.View}
	q, err := parseHostQuery(req, activations)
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
		if !q.allowsPing(ping) {
			continue
		}
		if len(list) == runbook.MaxListed {
			return nil, errTooMany("hosts", "add a filter")
		}

		info := instance{InstanceInformation: ssmview.Instance(n, activations)}
		info.PingStatus = ping
		info.PlatformType = r.in.Platform(n.ID)
		list = append(list, info)
	}
	return map[string]any{"InstanceInformationList": list}, nil
}

// trustCommitted marks outputs of describeHosts as not host-controlled if they do not depend
// on host-chosen names, addresses or platforms. Later steps can then use the returned IDs as targets.
//
// A value that a host controls must never select hosts, and a response mixes both kinds of values.
// To tell them apart, the outputs are computed again from a copy in which the host-chosen fields
// are blank. A list of InstanceId values comes out the same, and a list of Name values does not.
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
	// A higher origin is less trusted, and a response is never more trusted than its request.
	origin := max(fleet.FromFleet, request)
	committed, err := s.Results(valueOf(blanked, origin))
	if err != nil { // a selector depends on a name or an address
		return
	}
	for name, value := range committed {
		if reflect.DeepEqual(value.Data, outputs[name].Data) {
			outputs[name] = value
		}
	}
}

func (r *runbookRun) listTags(req *ssm.ListTagsForResourceRequest) (any, error) {
	if req.ResourceType != ssm.ResourceManagedInstance {
		return nil, fleet.Errorf(fleet.Invalid, "unsupported ResourceType %.80q: expected %s",
			req.ResourceType, ssm.ResourceManagedInstance)
	}

	n, err := r.readableHost("ResourceId", req.ResourceId)
	if err != nil {
		return nil, err
	}

	tags := ssmview.Tags(n.Labels)
	for i := range tags {
		tags[i].Key = tagkey.Unescape(tags[i].Key)
	}
	return ssm.ListTagsForResourceResult{TagList: tags}, nil
}
