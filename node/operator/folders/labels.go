package folders

// A folder manages the labels of the hosts that its file of labels names, and of no others. It sets
// the labels that differ. It removes a host's other labels only when it prunes everything.

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/spec/folder"
	"fleet/node/spec/nodeset"
	"fleet/node/ssm"
)

// LabelChange describes a Change of the type folder.Labels. An Update has Set, and a Remove has Remove.
type LabelChange struct {
	InstanceId fleet.NodeID      `json:"InstanceId"`
	Set        map[string]string `json:"Set,omitempty"`
	Remove     []string          `json:"Remove,omitempty"`

	host fleet.NodeView // before the change
}

// String lists the labels, with the values that they replace.
func (l *LabelChange) String() string {
	var labels []string
	for _, key := range slices.Sorted(maps.Keys(l.Set)) {
		label := key + "=" + l.Set[key]
		if old, had := l.host.Labels[key]; had {
			label += fmt.Sprintf(" (was %q)", old)
		}
		labels = append(labels, label)
	}
	for _, key := range l.Remove {
		labels = append(labels, key+"="+l.host.Labels[key])
	}
	return strings.Join(labels, ", ")
}

func (l *LabelChange) request() client.LabelRequest {
	const kind = ssm.ResourceManagedInstance
	id := string(l.InstanceId)

	if len(l.Remove) > 0 {
		remove := ssm.RemoveTagsFromResourceRequest{ResourceType: kind, ResourceId: id, TagKeys: l.Remove}
		return client.LabelRequest{Remove: &remove}
	}

	add := ssm.AddTagsToResourceRequest{ResourceType: kind, ResourceId: id}
	for _, key := range slices.Sorted(maps.Keys(l.Set)) {
		add.Tags = append(add.Tags, ssm.Tag{Key: key, Value: l.Set[key]})
	}
	return client.LabelRequest{Add: &add}
}

// planLabels plans the changes for the folder's file of labels, if it has one.
func (p *Plan) planLabels(ctx context.Context, api *client.Client, dir string, items []*folder.Item, prune Scope) error {
	file, err := loadLabelFile(ctx, api, items)
	if err != nil {
		return err
	}
	if file == nil {
		return nil
	}

	var missing []string
	p.labels = map[fleet.NodeID]map[string]string{}
	for _, name := range file.labels.Hosts() {
		host, found := file.hosts[name]
		if !found {
			missing = append(missing, name)
			continue
		}
		p.labels[host.InstanceId] = file.labels[name]
		p.Changes = append(p.Changes, labelChanges(host, file.labels[name], prune)...)
	}

	if len(missing) > 0 {
		path := filepath.Join(dir, file.item.File)
		p.Mistakes = append(p.Mistakes, fleet.Warning{
			Message: fmt.Sprintf("%s: cannot label %s: not in the fleet, or outside your roles", path, nodeset.Fold(missing)),
			Remedy:  "apply again after they have joined, or remove them from the file",
		})
	}
	return nil
}

// labelChanges returns the changes that give a host the wanted labels.
func labelChanges(host fleet.NodeView, wanted map[string]string, prune Scope) (changes []Change) {
	if set := labelsToSet(host, wanted); len(set) > 0 {
		labels := &LabelChange{InstanceId: host.InstanceId, Set: set, host: host}
		changes = append(changes, Change{Change: Update, Type: folder.Labels, Name: host.Name, Labels: labels})
	}

	var extra []string
	for _, key := range slices.Sorted(maps.Keys(host.Labels)) {
		if _, ok := wanted[key]; !ok {
			extra = append(extra, key)
		}
	}
	if len(extra) > 0 && prune.coversLabels() {
		labels := &LabelChange{InstanceId: host.InstanceId, Remove: extra, host: host}
		changes = append(changes, Change{Change: Remove, Type: folder.Labels, Name: host.Name, Labels: labels})
	}
	return changes
}

// coversLabels reports whether labels may be pruned. They have no path.
func (s Scope) coversLabels() bool { return s.on && len(s.paths) == 0 }

// labelsToSet returns the wanted labels that a host lacks, or has with another value.
func labelsToSet(host fleet.NodeView, wanted map[string]string) map[string]string {
	set := map[string]string{}
	for key, value := range wanted {
		if current, has := host.Labels[key]; !has || current != value {
			set[key] = value
		}
	}
	return set
}

// relabeledHosts returns all labels that each changed host has after the plan.
func (p *Plan) relabeledHosts() map[fleet.NodeID]map[string]string {
	after := map[fleet.NodeID]map[string]string{}
	for _, change := range p.Changes {
		if change.Type != folder.Labels {
			continue
		}

		id := change.Labels.InstanceId
		if after[id] == nil {
			after[id] = map[string]string{}
			maps.Copy(after[id], change.Labels.host.Labels)
		}
		maps.Copy(after[id], change.Labels.Set)
		for _, key := range change.Labels.Remove {
			delete(after[id], key)
		}
	}
	return after
}

// sendLabels makes changes of labels with one request each.
func sendLabels(ctx context.Context, api *client.Client, changes []Change) error {
	for _, change := range changes {
		if err := change.Labels.request().Send(ctx, api); err != nil {
			return err
		}
	}
	return nil
}

// checkLabelsCurrent fails if a host no longer has a label that the folder gives it.
func (p *Plan) checkLabelsCurrent(ctx context.Context, api *client.Client) error {
	if len(p.labels) == 0 {
		return nil
	}
	hosts, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil {
		return err
	}

	for _, host := range hosts {
		if len(labelsToSet(host, p.labels[host.InstanceId])) > 0 {
			return fleet.Errorf(fleet.Conflict, "this folder is no longer in effect: another change replaced labels of %s", host.Name).
				WithHint("see the differences with: fleet diff DIR")
		}
	}
	return nil
}
