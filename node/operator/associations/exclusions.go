package associations

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
)

// CheckExclusions is windows.CheckExclusions for an association.
func CheckExclusions(ctx context.Context, api *client.Client, a *fleet.Association, stored []byte) error {
	old := new(fleet.Window)
	if parsed, err := association.Parse(stored); err == nil {
		old = association.Rollout(parsed)
	}
	return windows.CheckNewExclusions(ctx, api, association.Rollout(a), old)
}
