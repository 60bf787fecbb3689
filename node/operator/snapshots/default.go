package snapshots

import (
	"context"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/snapshot"
)

// SetDefault makes a snapshot or label the default of all hosts without snapshot.HostLabel.
func SetDefault(ctx context.Context, api *client.Client, name string, now time.Time) (changed bool, warnings []string, _ error) {
	all, _, err := WithCopies(ctx, api)
	if err != nil {
		return false, nil, err
	}
	target, err := Find(all, name)
	if err != nil {
		return false, nil, err
	}

	// Store the name as it was given, so that the default follows a label that moves.
	content := snapshot.Encode(&snapshot.Label{Snapshot: name})
	change := definitions.NewVersion(snapshot.DefaultName, content, nil)
	done, err := definitions.Put(ctx, api, fleet.SnapshotDefaultType, []client.Change{change}, nil)
	if err != nil {
		return false, nil, err
	}
	return !done[0].Unchanged, promotionWarnings(ctx, api, target, now), nil
}

// RemoveDefault returns the hosts without snapshot.HostLabel to their repositories.
func RemoveDefault(ctx context.Context, api *client.Client) (changed bool, _ error) {
	current, err := definitions.DefaultSnapshot(ctx, api)
	if err != nil {
		return false, err
	}
	if current == "" {
		return false, nil
	}

	if _, err := definitions.Remove(ctx, api, fleet.SnapshotDefaultType, []string{snapshot.DefaultName}); err != nil {
		return false, err
	}
	return true, nil
}
