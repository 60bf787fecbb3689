package windows

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// Troubled returns the windows whose newest run failed, was missed or left work undone.
func Troubled(ctx context.Context, api *client.Client) ([]fleet.WindowView, error) {
	all, err := api.Windows(ctx, "")
	if err != nil {
		return nil, err
	}

	bad := []fleet.ExecutionStatus{fleet.ExecutionFailed, fleet.ExecutionMissed, fleet.ExecutionCutOff, fleet.ExecutionIncomplete}
	troubled := []fleet.WindowView{}
	for _, w := range all {
		if w.Last != nil && slices.Contains(bad, w.Last.Status) {
			troubled = append(troubled, w)
		}
	}
	return troubled, nil
}
