package engine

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
func (r *runbookRun) addGroup(hosts *runbook.Hosts) (err error) {
	hidden := fleet.Errorf(fleet.NotFound, "saved target %s does not exist, or is outside the roles of %s",
		hosts.Group, r.owner.Name)
	saved := r.SavedTarget(hosts.Group)
	if saved == nil {
		return hidden
	}

	// A selector is {Key: "tag:env", Values: ["prod"]} for a label with one of those values, or
	// {Key: "tag-key", Values: ["env"]} for a label with any value.
	var labels []fleet.LabelFilter
	for _, t := range saved.Selectors {
		if key, hasValues := strings.CutPrefix(t.Key, "tag:"); hasValues {
			labels = append(labels, fleet.LabelFilter{Key: key, Values: t.Values})
		} else {
			labels = append(labels, fleet.LabelFilter{Key: t.Values[0]})
		}
	}
	hosts.Labels = append(hosts.Labels, labels...)

	hosts.Nodes, err = r.expandNodeSet(saved.NodeSet)
	if r.readsAll() {
		return err
	}

	// An owner with limited read access may use the saved target only if they can read a host with
	// its labels. Every failure looks the same to them, or it would reveal host names and labels.
	hasLabels := func(n *fleet.Node) bool { return fleet.HasLabels(n.Labels, labels) }
	if err != nil || !slices.ContainsFunc(new(hostQuery).candidates(r), hasLabels) {
		return hidden
	}
	return nil
}

// expandNodeSet returns the IDs of the hosts that a node set names, or nil if set is blank.
func (r *runbookRun) expandNodeSet(set string) ([]string, error) {
	var unknown error // for the first name that is not a host
	resolve := func(name string) string {
		n, err := r.hostNamed(name)
		if err != nil {
			unknown = cmp.Or(unknown, err)
			return name
		}
		return string(n.ID)
	}

	ids, err := nodeset.Expand(set, fleet.MaxHosts, nodeset.Fleet{Name: resolve})
	if err := cmp.Or(err, unknown); err != nil {
		return ids, err
	}
	if ids == nil && strings.TrimSpace(set) != "" {
		return nil, errNoHosts
	}
	return ids, nil
}
