package folders

import (
	"context"
	"maps"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/spec/folder"
)

// labelFile is a folder's file of labels, with its names resolved to hosts.
type labelFile struct {
	item   *folder.Item
	labels folder.HostLabels

	hosts   map[string]fleet.NodeView // by their key in labels; lacks those that were not found
	visible []fleet.NodeView          // all hosts that the caller can read
}

// loadLabelFile returns nil if items has no file of labels.
func loadLabelFile(ctx context.Context, api *client.Client, items []*folder.Item) (*labelFile, error) {
	item := find(items, folder.Labels, folder.LabelsName)
	if item == nil {
		return nil, nil
	}
	labels, err := folder.ParseLabels(item.Content)
	if err != nil {
		return nil, err
	}
	visible, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil {
		return nil, err
	}

	hosts, err := resolveLabeledHosts(labels, visible)
	if err != nil {
		return nil, err
	}
	return &labelFile{item: item, labels: labels, hosts: hosts, visible: visible}, nil
}

// resolveLabeledHosts finds the host for each name or ID. Labels can grant secrets, so a name that
// several hosts share is an error.
func resolveLabeledHosts(labels folder.HostLabels, visible []fleet.NodeView) (map[string]fleet.NodeView, error) {
	matches := map[string][]fleet.NodeView{}
	for _, host := range visible {
		id := string(host.InstanceId)
		if labels[id] != nil && labels[host.Name] != nil {
			return nil, fleet.Errorf(fleet.Invalid, "the file of labels lists %s both by its name and as %s", host.Name, id)
		}
		matches[id] = append(matches[id], host)
		matches[host.Name] = append(matches[host.Name], host)
	}

	hosts := map[string]fleet.NodeView{}
	for _, name := range labels.Hosts() {
		if len(matches[name]) == 0 {
			continue
		}
		host, err := targets.Only(matches[name], name)
		if err != nil {
			return nil, err
		}
		hosts[name] = *host
	}
	return hosts, nil
}

// exportLabels updates the folder's file of labels. It never creates one, because applying the
// folder would then need more permissions than before.
func (e *Edit) exportLabels(ctx context.Context, api *client.Client, prune Scope) error {
	file, err := loadLabelFile(ctx, api, e.Folder.Items)
	if err != nil {
		return err
	}
	if file == nil {
		return nil
	}

	// A file that already matches keeps its comments.
	item := *file.item
	if exported := file.exported(prune); !maps.EqualFunc(exported, file.labels, maps.Equal) {
		item.Content = folder.FormatLabels(exported)
	}
	e.Items = append(e.Items, &item)
	return nil
}

// exported returns the file's hosts with their labels in the fleet. A file without hosts gets all of them.
func (f *labelFile) exported(prune Scope) folder.HostLabels {
	if len(f.labels) == 0 {
		return labelsOfHosts(f.visible)
	}

	// A host that was not found keeps its entry. It may join later, or be outside the caller's roles.
	exported := maps.Clone(f.labels)
	for name, host := range f.hosts {
		labels := map[string]string{}
		if !prune.coversLabels() {
			maps.Copy(labels, f.labels[name])
		}
		maps.Copy(labels, host.Labels)
		exported[name] = labels
	}
	return exported
}

// labelsOfHosts lists hosts by name, or by ID if they share a name.
func labelsOfHosts(hosts []fleet.NodeView) folder.HostLabels {
	hostsNamed := map[string]int{}
	for _, host := range hosts {
		hostsNamed[host.Name]++
	}

	labels := folder.HostLabels{}
	for _, host := range hosts {
		if hostsNamed[host.Name] == 1 {
			labels[host.Name] = host.Labels
		} else {
			labels[string(host.InstanceId)] = host.Labels
		}
	}
	return labels
}
