package ansibleinventory

// This file defines how a fleet's hosts appear to Ansible, both in "fleet inventory ansible" and
// in a playbook that a host applies to itself.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// FleetGroup is the group of all hosts.
const FleetGroup = "fleet"

var notInGroupName = lazyregexp.New(`[^a-zA-Z0-9]`)

// GroupOf returns the group of the hosts that have a label, such as env_prod for env=prod.
func GroupOf(key, value string) string {
	return notInGroupName.ReplaceAllString(key+"_"+value, "_")
}

// GroupsOf returns the sorted groups of a host with these labels.
func GroupsOf(labels map[string]string) []string {
	groups := []string{FleetGroup}
	for key, value := range labels {
		groups = append(groups, GroupOf(key, value))
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// VariablesOf returns the variables that describe a host.
func VariablesOf(id fleet.NodeID, name string, labels map[string]string) map[string]any {
	if labels == nil {
		labels = map[string]string{} // a playbook cannot look up a key in null
	}
	return map[string]any{"fleet_id": id, "fleet_name": name, "fleet_labels": labels}
}
