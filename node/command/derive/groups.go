package derive

// Resource groups in the targets of a runbook's step.

import (
	"cmp"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/runbook"
)

// addGroup replaces the Group of hosts with the IDs and labels of the saved target. As in
// InstanceIds, wildcards are rejected: a host could otherwise add itself by its choice of name.
func (r *run) addGroup(hosts *runbook.Hosts) (err error) {
	hidden := fleet.Errorf(fleet.NotFound, "saved target %s does not exist, or is outside the roles of %s", hosts.Group, r.owner.Name)
	saved := r.SavedTarget(hosts.Group)
	if saved == nil {
		return hidden
	}
	var labels []fleet.LabelFilter
	for _, t := range saved.Selectors {
		if key, hasValues := strings.CutPrefix(t.Key, "tag:"); hasValues {
			labels = append(labels, fleet.LabelFilter{Key: key, Values: t.Values})
		} else {
			labels = append(labels, fleet.LabelFilter{Key: t.Values[0]})
		}
	}
	var unknown error
	hosts.Labels = append(hosts.Labels, labels...)
	hosts.Nodes, err = nodeset.Expand(saved.NodeSet, r.maxHosts(), nodeset.Fleet{Name: func(name string) string {
		n, err := r.hostNamed(name)
		if unknown = cmp.Or(unknown, err); err != nil {
			return name
		}
		return string(n.ID)
	}})
	if err = cmp.Or(err, unknown); err == nil && hosts.Nodes == nil && strings.TrimSpace(saved.NodeSet) != "" {
		err = errNoHosts
	}
	hasLabels := func(n *fleet.Node) bool { return fleet.HasLabels(n.Labels, labels) }
	if !r.readsAll() && (err != nil || !slices.ContainsFunc(new(hostQuery).candidates(r), hasLabels)) { // errors would reveal its names and labels
		return hidden
	}
	return err
}
