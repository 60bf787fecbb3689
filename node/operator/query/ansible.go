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
// variables, and a warning for each group that different labels map to.
func Ansible(nodes []fleet.NodeView, fleetName string) (list map[string]any, byHost map[string]map[string]any, warnings []fleet.Warning) {
	byHost = map[string]map[string]any{}
	groups, labels := map[string][]string{"fleet": {}}, map[string][]string{}
	for _, n := range nodes {
		name := n.Name
		if _, twice := byHost[name]; twice {
			name = string(n.InstanceId)
		}
		byHost[name] = map[string]any{"ansible_host": name + "." + fleetName, "fleet_id": n.InstanceId, "fleet_labels": n.Labels}
		groups["fleet"] = append(groups["fleet"], name)
		for k, v := range n.Labels {
			group := notInGroupName.ReplaceAllString(k+"_"+v, "_")
			groups[group], labels[group] = append(groups[group], name), append(labels[group], k+"="+v)
		}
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
