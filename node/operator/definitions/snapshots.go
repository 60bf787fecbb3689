package definitions

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/snapshot"
)

// CheckSnapshot returns an error unless a host could use a value of the parameter Snapshot.
func CheckSnapshot(ctx context.Context, api *client.Client, name string) error {
	var names []string
	for _, typ := range []string{fleet.SnapshotType, fleet.SnapshotLabelType} {
		all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ})
		if err != nil {
			return err
		}
		names = append(names, Names(all.Definitions)...)
	}

	if name == snapshot.None || slices.Contains(names, name) {
		return nil
	}
	return NoSnapshot(name, names)
}

// DefaultSnapshot returns the snapshot or label that is the fleet's default, or "".
func DefaultSnapshot(ctx context.Context, api *client.Client) (string, error) {
	stored, err := AllReadable(ctx, api, fleet.SnapshotDefaultType)
	if err != nil {
		return "", err
	}
	if len(stored) == 0 {
		return "", nil
	}

	target, err := snapshot.ParseLabel(stored[0].Bytes())
	if err != nil {
		return "", err
	}
	return target.Snapshot, nil
}

// NoSnapshot returns the error for a name that is not among those of the snapshots and their labels.
func NoSnapshot(name string, names []string) error {
	hint := "list them with: fleet snapshot ls"
	if near := nodeset.Nearest(names, name); near != "" {
		hint = "did you mean " + near + "? " + hint
	}
	return fleet.Errorf(fleet.NotFound, "there is no snapshot or snapshot label %.80q", name).WithHint("%s", hint)
}
