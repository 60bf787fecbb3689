package folder

// The key Destinations has the bucket and topic that SSM's API can name for the results of a job. An
// association's file has one such map, and a window's file has one for each task, by its name:
//
//	Destinations:
//	  backup: {OutputS3BucketName: logs, OutputS3KeyPrefix: nightly}
//
// The fleet stores them beside the definition, in annotations.

import (
	"bytes"
	"encoding/json"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/notification"
)

// Destinations are by the name of a task, which is empty for an association. A nil map means that the
// file does not have the key.
type Destinations map[string]notification.Destinations

// ErrDestinations is for the commands that store a single file, which would drop the key.
var ErrDestinations = fleet.Errorf(fleet.Invalid, "a file with Destinations must be applied with its folder").
	WithHint("run fleet apply DIR, or remove the key")

func destinationsOf(key string, v *value) (all Destinations, _ error) {
	err := decodeDestinations(key, v, &all)
	return all, err
}

func associationDestinationsOf(key string, v *value) (Destinations, error) {
	var d notification.Destinations
	err := decodeDestinations(key, v, &d)
	return Destinations{"": d}, err
}

func decodeDestinations(key string, v *value, to any) error {
	decoder := json.NewDecoder(bytes.NewReader(v.JSON()))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(to); err != nil {
		return v.Errorf("invalid %s: %v", key, err)
	}
	return nil
}

// checkTasks rejects the destinations of a task that a window does not have.
func (all Destinations) checkTasks(tasks []fleet.WindowTask) error {
	for name := range all {
		if !slices.ContainsFunc(tasks, func(t fleet.WindowTask) bool { return t.Name == name }) {
			return fleet.Errorf(fleet.Invalid, "Destinations: the window has no task named %.140q", name)
		}
	}
	return nil
}
