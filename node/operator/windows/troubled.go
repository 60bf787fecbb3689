package windows

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/executions"
)

// Troubled returns the windows whose last run failed, was missed or left work undone. Their field
// Last has that run; see executions.LastTrouble.
func Troubled(ctx context.Context, api *client.Client) ([]fleet.WindowView, error) {
	all, err := api.Windows(ctx, "")
	if err != nil {
		return nil, err
	}

	troubled := []fleet.WindowView{}
	for _, w := range all {
		if w.Last, err = executions.LastTrouble(ctx, api, w.Last); err != nil {
			return nil, err
		}
		if w.Last != nil {
			troubled = append(troubled, w)
		}
	}
	return troubled, nil
}
