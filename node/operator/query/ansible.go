package query

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/nodeset"
)

var notInGroupName = lazyregexp.New(`[^a-zA-Z0-9]`)

// Ansible returns the nodes as a dynamic inventory: the answer to --list, each host's
// variables, and warnings about hosts that share a name and labels that share a group.
func Ansible(nodes []fleet.NodeView, fleetName string) (list map[string]any, byHost map[string]map[string]any, warnings []fleet.Warning) {
	// IDs count too, because a host can name itself after another host's ID.
	uses, lowercaseUses := map[string]int{}, map[string]int{}
	for _, n := range nodes {
		for _, name := range []string{n.Name, string(n.InstanceId)} {
			uses[name]++
			lowercaseUses[strings.ToLower(name)]++
		}
	}

	var ambiguous []string
	byHost = map[string]map[string]any{}
	groups := map[string][]string{"fleet": {}}
	labels := map[string][]string{} // by group
	for _, n := range nodes {
		name := n.Name
		if uses[name] > 1 {
			ambiguous = append(ambiguous, name)
			name = string(n.InstanceId)
		}

		// ssh converts the address to lowercase.
		address := n.Name
		if lowercaseUses[strings.ToLower(address)] > 1 {
			address = string(n.InstanceId)
		}

		byHost[name] = map[string]any{
			"ansible_host": address + "." + fleetName,
			"fleet_id":     n.InstanceId,
			"fleet_name":   n.Name,
			"fleet_labels": n.Labels,
		}
		groups["fleet"] = append(groups["fleet"], name)
		for k, v := range n.Labels {
			group := notInGroupName.ReplaceAllString(k+"_"+v, "_")
			groups[group] = append(groups[group], name)
			labels[group] = append(labels[group], k+"="+v)
		}
	}
	if len(ambiguous) > 0 {
		slices.Sort(ambiguous)
		warnings = append(warnings, fleet.Warning{
			Message: "hosts that share a name are listed by ID: " + nodeset.Fold(slices.Compact(ambiguous)),
			Remedy:  "give each its own name: fleet node rename ID NAME",
		})
	}

	list = map[string]any{}
	for _, group := range slices.Sorted(maps.Keys(groups)) {
		slices.SortFunc(groups[group], nodeset.Compare)
		list[group] = map[string]any{"hosts": groups[group]}
		slices.Sort(labels[group])
		if all := slices.Compact(labels[group]); len(all) > 1 {
			warnings = append(warnings, fleet.Warning{
				Message: fmt.Sprintf("the labels %s are merged into the Ansible group %s", strings.Join(all, " and "), group),
				Remedy:  "rename a label, or select hosts by the variable fleet_labels",
			})
		}
	}
	list["_meta"] = map[string]any{"hostvars": byHost}
	return list, byHost, warnings
}
