package folders

// The Destinations of a window or association are annotations, so changing them creates no version. A file
// without that key leaves them as they are, because they may have been set through the AWS API.

import (
	"encoding/json"
	"maps"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/folder"
	"fleet/node/spec/notification"
)

// An annotationEdit has the annotations to set, and an empty value for each one to drop.
type annotationEdit struct{ values map[string]string }

// storedDestinations returns those of a stored definition. The result is not nil.
func storedDestinations(v *fleet.DefinitionView) folder.Destinations {
	all := folder.Destinations{}
	for key, text := range v.Annotations {
		if task, found := strings.CutPrefix(key, notification.DestinationsKey("")); found {
			all[task] = notification.ParseDestinations(text)
		}
	}
	return all
}

// planDestinations plans to make the stored destinations match those of a file.
func (p *Plan) planDestinations(d pair, wanted folder.Destinations) error {
	if wanted == nil {
		return nil
	}

	before, err := destinationAnnotations(storedDestinations(d.stored))
	if err != nil {
		return err
	}
	after, err := destinationAnnotations(wanted)
	if err != nil || maps.Equal(before, after) {
		return err
	}

	for key := range before {
		if _, stays := after[key]; !stays {
			after[key] = ""
		}
	}
	p.annotations[d.item.Key()] = &annotationEdit{after}
	return nil
}

func destinationAnnotations(all folder.Destinations) (map[string]string, error) {
	annotations := map[string]string{}
	for task, d := range all {
		encoded, err := json.Marshal(d)
		if err != nil {
			return nil, err
		}
		if string(encoded) != "{}" {
			annotations[notification.DestinationsKey(task)] = string(encoded)
		}
	}
	return annotations, nil
}
