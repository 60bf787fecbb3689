package raftfsm

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// annotate returns a definition's annotations after a change at a log index. It does not modify old.
func annotate(old []fleet.DefinitionAnnotation, item *entry.DefineItemV1, index uint64) ([]fleet.DefinitionAnnotation, error) {
	var all []fleet.DefinitionAnnotation
	for _, a := range old {
		_, replaced := item.Annotations[a.Key]
		dropped := slices.Contains(item.DropAnnotations, a.Key)
		if !replaced && !dropped {
			all = append(all, a)
		}
	}

	for _, key := range slices.Sorted(maps.Keys(item.Annotations)) {
		all = append(all, fleet.DefinitionAnnotation{Key: key, Value: item.Annotations[key], Index: index})
	}
	slices.SortFunc(all, func(a, b fleet.DefinitionAnnotation) int { return strings.Compare(a.Key, b.Key) })

	if len(all) > entry.MaxAnnotations || fleet.AnnotationBytes(all) > entry.MaxAnnotationBytes {
		return nil, fleet.Errorf(fleet.TooLarge, "the tags and other annotations of %s exceed the limit of %d entries or %d KiB",
			item.Name, entry.MaxAnnotations, entry.MaxAnnotationBytes>>10)
	}
	return all, nil
}

// annotationsSigned reports whether a snapshot's annotations are ordered, and whether each
// was set by the signed request at its index.
func (r *restorer) annotationsSigned(d *fleet.Definition) bool {
	for n, a := range d.Annotations {
		if n > 0 && d.Annotations[n-1].Key >= a.Key {
			return false
		}

		_, item := r.signedItem(d, a.Index)
		if item == nil {
			return false
		}
		if value, set := item.Annotations[a.Key]; !set || value != a.Value {
			return false
		}
	}
	return true
}
