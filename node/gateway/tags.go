package gateway

import (
	"context"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/spec/tagkey"
	"fleet/node/ssm"
)

const (
	tagPrefix = "tag:" // prefix of tag annotations, and of tag keys in targets and filters
	maxTags   = 50
)

var taggedKinds = map[string]*kind{
	"Parameter":         parameterKind,
	"Document":          documentKind,
	"PatchBaseline":     baselineKind,
	"MaintenanceWindow": windowKind,
	"Association":       associationKind,
}

func tagOperations() []operation {
	return []operation{
		{
			Name: "AddTagsToResource", Serve: handle((*call).addTags), Uses: "ResourceType ResourceId Tags",
			Note: "A node's tags are its labels, so values are ASCII. A key such as `Cost Center` is the label `tag/Cost_20Center`, which can have 128 characters.",
		},
		{Name: "RemoveTagsFromResource", Serve: handle((*call).removeTags), Uses: "ResourceType ResourceId TagKeys"},
		{Name: "ListTagsForResource", Serve: handle((*call).listTags), Uses: "ResourceType ResourceId"},
	}
}

// A node's tags are its labels. labelKey and tagKey convert their keys.
var labelKey, tagKey = tagkey.Label, tagkey.Tag

// labelsOf returns the labels that a node's tags set.
func labelsOf(tags []ssm.Tag) (map[string]string, error) {
	labels := map[string]string{}
	for _, t := range tags {
		key := labelKey(t.Key)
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

// mapTagKeys returns a copy of tags whose keys are converted by labelKey or tagKey.
func mapTagKeys(tags []ssm.Tag, f func(string) string) []ssm.Tag {
	return operator.Map(tags, func(t ssm.Tag) ssm.Tag { return ssm.Tag{Key: f(t.Key), Value: t.Value} })
}

// tagsOf returns a definition's tags by key.
func tagsOf(v *fleet.DefinitionView) (tags []ssm.Tag) {
	for _, name := range slices.Sorted(maps.Keys(v.Annotations)) {
		if key, isTag := strings.CutPrefix(name, tagPrefix); isTag {
			tags = append(tags, ssm.Tag{Key: key, Value: v.Annotations[name]})
		}
	}
	return tags
}

// tag sets tags in addition to the old ones.
func (ch *change) tag(old, tags []ssm.Tag) error {
	keys := map[string]bool{}
	for _, t := range slices.Concat(old, tags) {
		keys[t.Key] = true
	}
	if len(keys) > maxTags {
		return awsjson.Errorf("TooManyTagsError", "%d tags exceed the limit of %d", len(keys), maxTags)
	}

	for _, t := range tags {
		if strings.HasPrefix(strings.ToLower(t.Key), "aws:") {
			return awsjson.Invalidf("the tag key %q has the reserved prefix aws:", t.Key)
		}
		// annotate would remove a tag whose value is empty.
		ch.Annotations[tagPrefix+t.Key] = t.Value
	}
	return nil
}

func (c *call) taggedKind(ctx context.Context, resourceType, id string) (*kind, error) {
	if k := taggedKinds[resourceType]; k == documentKind {
		k, _, err := c.documentKindOf(ctx, id)
		return k, err
	} else if k != nil {
		return k, nil
	}
	return nil, awsjson.Errorf(ssm.InvalidResourceType, "fleet does not support the resource type %s", resourceType)
}

func (c *call) changeTags(ctx context.Context, resourceType, id string, set []ssm.Tag, remove []string) error {
	if resourceType == ssm.ResourceManagedInstance {
		if _, err := labelsOf(set); err != nil {
			return err
		}
		n, err := c.node(ctx, id, true)
		if err == nil {
			_, err = targets.ChangeLabels(ctx, c.api, *n, mapTagKeys(set, labelKey), operator.Map(remove, labelKey))
		}
		return recode(err, fleet.NotFound, ssm.InvalidResourceId)
	}

	k, err := c.taggedKind(ctx, resourceType, id)
	if err != nil {
		return err
	}
	_, err = c.edit(ctx, k, id, func(old *fleet.DefinitionView, ch *change) error {
		for _, key := range remove {
			ch.annotate(tagPrefix+key, "")
		}
		return ch.tag(tagsOf(old), set)
	})
	return recode(err, fleet.NotFound, ssm.InvalidResourceId)
}

func (c *call) addTags(ctx context.Context, req *model.AddTagsToResourceRequest) (*model.AddTagsToResourceResult, error) {
	return &model.AddTagsToResourceResult{}, c.changeTags(ctx, req.ResourceType, req.ResourceId, req.Tags, nil)
}

func (c *call) removeTags(ctx context.Context, req *model.RemoveTagsFromResourceRequest) (*model.RemoveTagsFromResourceResult, error) {
	return &model.RemoveTagsFromResourceResult{}, c.changeTags(ctx, req.ResourceType, req.ResourceId, nil, req.TagKeys)
}

func (c *call) listTags(ctx context.Context, req *model.ListTagsForResourceRequest) (*model.ListTagsForResourceResult, error) {
	result := new(model.ListTagsForResourceResult)
	if req.ResourceType == ssm.ResourceManagedInstance {
		n, err := c.node(ctx, req.ResourceId, true)
		if err != nil {
			return nil, recode(err, fleet.NotFound, ssm.InvalidResourceId)
		}
		for _, key := range slices.Sorted(maps.Keys(n.Labels)) {
			result.TagList = append(result.TagList, ssm.Tag{Key: tagKey(key), Value: n.Labels[key]})
		}
		return result, nil
	}

	k, err := c.taggedKind(ctx, req.ResourceType, req.ResourceId)
	if err != nil {
		return nil, err
	}
	v, err := c.find(ctx, k, req.ResourceId)
	if err != nil {
		return nil, recode(err, fleet.NotFound, ssm.InvalidResourceId)
	}
	result.TagList = tagsOf(v)
	return result, nil
}
