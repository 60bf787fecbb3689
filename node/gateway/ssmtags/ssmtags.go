// Package ssmtags serves SSM's operations on tags. A node's tags are its labels, and those of other
// resources are annotations.
package ssmtags

import (
	"context"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/ssmdocuments"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/spec/tagkey"
	"fleet/node/ssm"
)

var taggedKinds = map[string]*objects.Kind{
	"Parameter":         objects.Parameter,
	"Document":          objects.Document,
	"PatchBaseline":     objects.Baseline,
	"MaintenanceWindow": objects.Window,
	"Association":       objects.Association,
}

// Operations returns the operations that this package serves.
func Operations() []call.Operation {
	return []call.Operation{
		{
			Name: "AddTagsToResource", Serve: call.Handle(addTags),
			Note: "A node's tags are its labels, so values are ASCII. " +
				"A key such as `Cost Center` is the label `tag/Cost_20Center`, which can have 128 characters.",
		},
		{Name: "RemoveTagsFromResource", Serve: call.Handle(removeTags)},
		{Name: "ListTagsForResource", Serve: call.Handle(listTags)},
	}
}

// LabelsOf returns the labels that a node's tags set.
func LabelsOf(tags []ssm.Tag) (map[string]string, error) {
	labels := map[string]string{}
	for _, t := range tags {
		key := tagkey.Label(t.Key)
		if _, twice := labels[key]; twice {
			return nil, awsjson.Invalidf("more than one tag sets the label %q", key)
		}
		if err := tagkey.CheckSettable(t.Key); err != nil {
			return nil, err
		}
		if err := fleet.CheckLabel(key, t.Value); err != nil {
			return nil, err
		}
		labels[key] = t.Value
	}
	return labels, nil
}

// MapKeys returns a copy of tags whose keys are converted by tagkey.Label or tagkey.Tag.
func MapKeys(tags []ssm.Tag, f func(string) string) []ssm.Tag {
	return operator.Map(tags, func(t ssm.Tag) ssm.Tag { return ssm.Tag{Key: f(t.Key), Value: t.Value} })
}

// taggedKind returns the kind of object under which fleet stores a resource other than a node.
func taggedKind(ctx context.Context, c *call.Call, resourceType, id string) (*objects.Kind, error) {
	kind := taggedKinds[resourceType]
	if kind == nil {
		return nil, awsjson.Errorf(ssm.InvalidResourceType, "fleet does not support the resource type %s", resourceType)
	}
	if kind == objects.Document { // SSM has one resource type for all kinds of documents
		documentKind, _, err := ssmdocuments.KindOf(ctx, c, id)
		return documentKind, err
	}
	return kind, nil
}

func findTaggedNode(ctx context.Context, c *call.Call, id string) (*fleet.NodeView, error) {
	const brief = true // without the ping status
	n, err := targeting.FindNode(ctx, c, id, brief)
	return n, awserr.Recode(err, fleet.NotFound, ssm.InvalidResourceId)
}

func changeNodeTags(ctx context.Context, c *call.Call, id string, set []ssm.Tag, remove []string) error {
	if _, err := LabelsOf(set); err != nil { // only to validate them
		return err
	}
	n, err := findTaggedNode(ctx, c, id)
	if err != nil {
		return err
	}

	setLabels := MapKeys(set, tagkey.Label)
	removeLabels := operator.Map(remove, tagkey.Label)
	_, err = targets.ChangeLabels(ctx, c.API, *n, setLabels, removeLabels)
	return awserr.Recode(err, fleet.NotFound, ssm.InvalidResourceId)
}

func changeTags(ctx context.Context, c *call.Call, resourceType, id string, set []ssm.Tag, remove []string) error {
	if resourceType == ssm.ResourceManagedInstance {
		return changeNodeTags(ctx, c, id, set, remove)
	}

	k, err := taggedKind(ctx, c, resourceType, id)
	if err != nil {
		return err
	}
	_, err = objects.Edit(ctx, c, k, id, func(old *fleet.DefinitionView, ch *objects.Change) error {
		for _, key := range remove {
			ch.Annotate(shapes.TagPrefix+key, "") // an empty value removes the annotation
		}
		return ch.Tag(objects.TagsOf(old), set)
	})
	return awserr.Recode(err, fleet.NotFound, ssm.InvalidResourceId)
}

func addTags(ctx context.Context, c *call.Call, req *model.AddTagsToResourceRequest) (*model.AddTagsToResourceResult, error) {
	return &model.AddTagsToResourceResult{}, changeTags(ctx, c, req.ResourceType, req.ResourceId, req.Tags, nil)
}

func removeTags(
	ctx context.Context, c *call.Call, req *model.RemoveTagsFromResourceRequest,
) (*model.RemoveTagsFromResourceResult, error) {
	return &model.RemoveTagsFromResourceResult{}, changeTags(ctx, c, req.ResourceType, req.ResourceId, nil, req.TagKeys)
}

func listTags(ctx context.Context, c *call.Call, req *model.ListTagsForResourceRequest) (*model.ListTagsForResourceResult, error) {
	result := new(model.ListTagsForResourceResult)
	if req.ResourceType == ssm.ResourceManagedInstance {
		n, err := findTaggedNode(ctx, c, req.ResourceId)
		if err != nil {
			return nil, err
		}
		for _, key := range slices.Sorted(maps.Keys(n.Labels)) {
			result.TagList = append(result.TagList, ssm.Tag{Key: tagkey.Tag(key), Value: n.Labels[key]})
		}
		return result, nil
	}

	k, err := taggedKind(ctx, c, req.ResourceType, req.ResourceId)
	if err != nil {
		return nil, err
	}
	v, err := objects.Find(ctx, c, k, req.ResourceId)
	if err != nil {
		return nil, awserr.Recode(err, fleet.NotFound, ssm.InvalidResourceId)
	}
	result.TagList = objects.TagsOf(v)
	return result, nil
}
