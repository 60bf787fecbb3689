package targets

// This file changes the labels of hosts, which SSM's API calls tags.
//
// A label is "reserved" if roles select hosts by it. Setting or removing such a label requires an
// extra permission, even if the request would not change it.

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// ProposeLabels is the counterpart of ChangeLabels for client.Client.Review, in which the client
// collects requests for a preview. It requests only the labels that would change, and reads nothing.
func ProposeLabels(ctx context.Context, api *client.Client, nodes []fleet.NodeView, set []ssm.Tag, remove []string) (err error) {
	// Every request is sent, even after an error. The first error is returned.
	for _, n := range nodes {
		addErr := addLabels(ctx, api, n, differingLabels(n, set))
		removeErr := removeLabels(ctx, api, n, presentKeys(n, remove))
		err = cmp.Or(err, addErr, removeErr)
	}
	return err
}

// ChangeLabels sets and removes labels on a host, and returns the resulting labels. Unchanged
// labels are sent too, so that labels set by an earlier release get a signature. If a request is
// denied because of a reserved label, it is repeated without the unchanged ones.
func ChangeLabels(ctx context.Context, api *client.Client, n fleet.NodeView, set []ssm.Tag,
	remove []string) (tags ssm.ListTagsForResourceResult, err error) {
	differing := differingLabels(n, set)
	err = addLabels(ctx, api, n, set)
	if isReservedLabelDenial(err) && len(differing) < len(set) {
		err = addLabels(ctx, api, n, differing)
	}
	if err != nil {
		return tags, err
	}

	present := presentKeys(n, remove)
	err = removeLabels(ctx, api, n, remove)
	if isReservedLabelDenial(err) && len(present) < len(remove) {
		err = removeLabels(ctx, api, n, present)
	}
	if err != nil {
		return tags, err
	}

	req := ssm.ListTagsForResourceRequest{ResourceType: ssm.ResourceManagedInstance, ResourceId: string(n.InstanceId)}
	err = ops.ListTagsForResource.Call(ctx, api, req, &tags)
	if fleet.KindOf(err) == fleet.Denied {
		// The new labels put the host outside the caller's roles, so they cannot be read back.
		tags.TagList = labelsAfterChange(n, set, remove)
		return tags, nil
	}
	return tags, err
}

func isReservedLabelDenial(err error) bool {
	return fleet.KindOf(err) == fleet.Denied && fleet.ReservedLabel.In(err)
}

func addLabels(ctx context.Context, api *client.Client, n fleet.NodeView, labels []ssm.Tag) error {
	if len(labels) == 0 {
		return nil
	}
	req := ssm.AddTagsToResourceRequest{ResourceType: ssm.ResourceManagedInstance, ResourceId: string(n.InstanceId), Tags: labels}
	return ops.AddTagsToResource.Call(ctx, api, req, nil)
}

func removeLabels(ctx context.Context, api *client.Client, n fleet.NodeView, keys []string) error {
	if len(keys) == 0 {
		return nil
	}
	req := ssm.RemoveTagsFromResourceRequest{ResourceType: ssm.ResourceManagedInstance, ResourceId: string(n.InstanceId), TagKeys: keys}
	return ops.RemoveTagsFromResource.Call(ctx, api, req, nil)
}

// differingLabels returns the labels that n lacks, or has with another value.
func differingLabels(n fleet.NodeView, labels []ssm.Tag) (differing []ssm.Tag) {
	for _, t := range labels {
		if value, has := n.Labels[t.Key]; !has || value != t.Value {
			differing = append(differing, t)
		}
	}
	return differing
}

// presentKeys returns the keys for which n has a label.
func presentKeys(n fleet.NodeView, keys []string) (present []string) {
	for _, key := range keys {
		if _, has := n.Labels[key]; has {
			present = append(present, key)
		}
	}
	return present
}

// labelsAfterChange computes the labels that n has after a change, sorted by key.
func labelsAfterChange(n fleet.NodeView, set []ssm.Tag, remove []string) []ssm.Tag {
	labels := map[string]string{}
	maps.Copy(labels, n.Labels)
	for _, t := range set {
		labels[t.Key] = t.Value
	}
	for _, key := range remove {
		delete(labels, key)
	}

	keys := slices.Sorted(maps.Keys(labels))
	return operator.Map(keys, func(key string) ssm.Tag { return ssm.Tag{Key: key, Value: labels[key]} })
}
