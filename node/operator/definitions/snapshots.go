package definitions

import (
	"context"
	"errors"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/snapshot"
)

// ErrNoSnapshots is the error of a fleet whose voters are too old for snapshots.
var ErrNoSnapshots = fleet.Errorf(fleet.Conflict, "snapshots and bundles require release 0.4.0 on all voters").
	WithHint("upgrade them: fleet upgrade --help")

// CheckSnapshot returns an error unless a host could use a value of the parameter Snapshot.
func CheckSnapshot(ctx context.Context, api *client.Client, name string) error {
	var names []string
	for _, typ := range []string{fleet.SnapshotType, fleet.SnapshotLabelType} {
		all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ})
		if fleet.KindOf(err) == fleet.NotFound {
			return ErrNoSnapshots
		} else if err != nil {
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
	if errors.Is(err, ErrOldVoters) {
		return "", nil // they cannot store a default
	}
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
