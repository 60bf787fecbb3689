package query

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/ansibleinventory"
	"fleet/node/spec/nodeset"
)

// Ansible returns the nodes as a dynamic inventory: the answer to --list, each host's
// variables, and warnings about hosts that share a name and labels that share a group.
//
// Every host is in the group "fleet", and in one group for each of its labels. For a host web1
// with the label env=prod, the list is:
//
//	{"fleet": {"hosts": ["web1"]}, "env_prod": {"hosts": ["web1"]}, "_meta": {"hostvars": {"web1": {...}}}}
func Ansible(nodes []fleet.NodeView, fleetName string) (list map[string]any, byHost map[string]map[string]any, warnings []fleet.Warning) {
	// A host goes by its ID if its name is not unique. IDs count as uses too, because a host can
	// name itself after another host's ID.
	uses, lowercaseUses := map[string]int{}, map[string]int{}
	for _, n := range nodes {
		for _, name := range []string{n.Name, string(n.InstanceId)} {
			uses[name]++
			lowercaseUses[strings.ToLower(name)]++
		}
	}

	var ambiguous []string
	byHost = map[string]map[string]any{}
	groups := ansibleGroups{hosts: map[string][]string{ansibleinventory.FleetGroup: {}}, labels: map[string][]string{}}
	for _, n := range nodes {
		name := n.Name
		if uses[name] > 1 {
			ambiguous = append(ambiguous, name)
			name = string(n.InstanceId)
		}

		// ssh converts the address to lowercase, so Web1 and web1 would be the same host.
		address := n.Name
		if lowercaseUses[strings.ToLower(address)] > 1 {
			address = string(n.InstanceId)
		}

		byHost[name] = ansibleinventory.VariablesOf(n.InstanceId, n.Name, n.Labels)
		byHost[name]["ansible_host"] = address + "." + fleetName
		groups.add(name, n.Labels)
	}

	if len(ambiguous) > 0 {
		slices.Sort(ambiguous)
		warnings = append(warnings, fleet.Warning{
			Message: "hosts that share a name are listed by ID: " + nodeset.Fold(slices.Compact(ambiguous)),
			Remedy:  "give each its own name: fleet node rename ID NAME",
		})
	}

	list = map[string]any{}
	for group, hosts := range groups.hosts {
		slices.SortFunc(hosts, nodeset.Compare)
		list[group] = map[string]any{"hosts": hosts}
	}
	list["_meta"] = map[string]any{"hostvars": byHost}
	return list, byHost, append(warnings, groups.mergeWarnings()...)
}

// ansibleGroups has the members of each group, and the labels that put them there, by group name.
type ansibleGroups struct{ hosts, labels map[string][]string }

func (g ansibleGroups) add(host string, labels map[string]string) {
	g.hosts[ansibleinventory.FleetGroup] = append(g.hosts[ansibleinventory.FleetGroup], host)
	for key, value := range labels {
		group := ansibleinventory.GroupOf(key, value)
		g.hosts[group] = append(g.hosts[group], host)
		g.labels[group] = append(g.labels[group], key+"="+value)
	}
}

// mergeWarnings reports different labels that yield the same group, as site=eu-1 and site=eu.1 do.
func (g ansibleGroups) mergeWarnings() (warnings []fleet.Warning) {
	for _, group := range slices.Sorted(maps.Keys(g.labels)) {
		distinct := slices.Compact(slices.Sorted(slices.Values(g.labels[group])))
		if len(distinct) > 1 {
			warnings = append(warnings, fleet.Warning{
				Message: fmt.Sprintf("the labels %s are merged into the Ansible group %s", strings.Join(distinct, " and "), group),
				Remedy:  "rename a label, or select hosts by the variable fleet_labels",
			})
		}
	}
	return warnings
}
