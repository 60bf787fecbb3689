package cli

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// mergedGroups returns a warning for each Ansible group that different labels map to.
func mergedGroups(nodes []fleet.NodeView) []fleet.Warning {
	labels := map[string][]string{}
	for i := range nodes {
		for k, v := range nodes[i].Labels {
			group := ansibleName(k + "_" + v)
			if label := k + "=" + v; !slices.Contains(labels[group], label) {
				labels[group] = append(labels[group], label)
			}
		}
	}
	var warnings []fleet.Warning
	for _, group := range slices.Sorted(maps.Keys(labels)) {
		if all := labels[group]; len(all) > 1 {
			slices.Sort(all)
			warnings = append(warnings, fleet.Warning{
				Message: fmt.Sprintf("the labels %s are merged into the Ansible group %s", strings.Join(all, " and "), group),
				Remedy:  "rename a label, or select hosts by the variable fleet_labels",
			})
		}
	}
	return warnings
}
