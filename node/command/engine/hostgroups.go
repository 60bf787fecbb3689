package engine

// This file computes what the template function hosts returns.

import (
	"cmp"
	"net"
	"slices"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/hosttemplate"
	"fleet/node/lib/wire"
	"fleet/node/spec/association"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

// HostGroups returns the hosts that a document's templates list, among those that reader may read.
// It includes offline hosts, because voters must agree on the result, and presence is not committed.
func HostGroups(v state.View, reader *fleet.Operator, d *document.Document, parameters map[string][]string) ([]hosttemplate.Group, error) {
	selectors, err := document.HostSelectors(d, parameters)
	if err != nil || len(selectors) == 0 {
		return nil, err
	}

	hosts := readableHosts(v, reader)
	var groups []hosttemplate.Group
	size := 0
	for _, selector := range selectors {
		group := groupOf(hosts, selector).WithOnlyIPs()
		size += len(wire.MustMarshal(&group))
		if size > association.MaxGroups {
			return nil, fleet.Errorf(fleet.TooLarge, "the names and addresses of the hosts that its templates list exceed %d KiB",
				association.MaxGroups>>10)
		}
		groups = append(groups, group)
	}
	return groups, nil
}

// readableHosts returns the hosts that reader may read, sorted by name.
func readableHosts(v state.View, reader *fleet.Operator) (hosts []*fleet.Node) {
	readable := policy.Of(reader).Hosts(policy.Request{Operation: policy.ReadHosts})
	for _, n := range v.Nodes() {
		if readable(*v.Host(n.ID)) {
			hosts = append(hosts, n)
		}
	}
	slices.SortFunc(hosts, func(a, b *fleet.Node) int {
		return cmp.Or(nodeset.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
	return hosts
}

func groupOf(hosts []*fleet.Node, selector hosttemplate.Selector) hosttemplate.Group {
	group := hosttemplate.Group{Selector: selector}
	filters := selector.Filters()
	for _, n := range hosts {
		if fleet.HasLabels(n.Labels, filters) {
			address, _, _ := net.SplitHostPort(n.Address) //nolint:errcheck // Apply has validated it
			group.Members = append(group.Members, hosttemplate.Member{Name: n.Name, Address: address})
		}
	}
	return group
}
