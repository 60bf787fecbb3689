package targets

// This file lets @NAME select a group of an Ansible inventory, from which "fleet enroll" has made a label.

import (
	"context"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// A host can be in many groups, so each is a label of its own. The prefix keeps a group from being
// mistaken for a label that a role or a patch baseline uses.
const (
	GroupLabelPrefix = "group/"
	GroupLabelValue  = "true"
)

// isOnlyInventoryGroup reports whether a name has a character that is not allowed in saved targets.
func isOnlyInventoryGroup(name string) bool { return strings.Contains(name, "_") }

// findGroup returns what @name selects: the saved target, or else the hosts with the group's label.
// The target of a group has no Operator.
func findGroup(ctx context.Context, api *client.Client, name string) (*fleet.TargetView, error) {
	key := GroupLabelPrefix + name

	var notFound error = fleet.Errorf(fleet.NotFound, "no host has the label %s=%s", key, GroupLabelValue).
		WithHint("list the hosts and their labels with: fleet node ls")
	if !isOnlyInventoryGroup(name) {
		saved, err := FindSaved(ctx, api, name)
		if fleet.KindOf(err) != fleet.NotFound {
			return saved, err
		}
		notFound = err
	}

	values := []string{GroupLabelValue}
	members, err := Describe(ctx, api, fleet.DescribeNodesRequest{Labels: []fleet.LabelFilter{{Key: key, Values: values}}, Brief: true})
	if err != nil {
		return nil, err
	}
	if len(members) == 0 {
		return nil, notFound
	}
	return &fleet.TargetView{Name: fleet.TargetName(name), Targets: []fleet.Target{{Key: "tag:" + key, Values: values}}}, nil
}
