package objects

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/ssm"
)

const maxTags = 50

// TagsOf returns a definition's tags by key.
func TagsOf(v *fleet.DefinitionView) (tags []ssm.Tag) {
	for _, name := range slices.Sorted(maps.Keys(v.Annotations)) {
		if key, isTag := strings.CutPrefix(name, shapes.TagPrefix); isTag {
			tags = append(tags, ssm.Tag{Key: key, Value: v.Annotations[name]})
		}
	}
	return tags
}

// Tag sets tags in addition to the old ones.
func (ch *Change) Tag(old, tags []ssm.Tag) error {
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
		// Annotate would remove a tag whose value is empty.
		ch.Annotations[shapes.TagPrefix+t.Key] = t.Value
	}
	return nil
}
