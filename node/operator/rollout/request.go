package rollout

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/unsealed"
	"fleet/node/spec/window"
)

// Request asks the approvers of a role to run a task with its permissions, and returns the ID of the rollout.
func Request(ctx context.Context, api *client.Client, task fleet.WindowTask, role, reason string) (string, error) {
	// The voters run a rollout as a maintenance window that has no schedule and starts once. A window
	// must have a duration, but the caller has set no time limit, so use the longest that is allowed.
	oneTimeWindow := &fleet.Window{
		Description: unsealed.PlainMarker,
		Duration:    window.MaxDuration.String(),
		Tasks:       []fleet.WindowTask{task},
	}
	content, err := window.Encode(oneTimeWindow)
	if err != nil {
		return "", err
	}
	if len(content) > document.MaxContent {
		return "", fleet.Errorf(fleet.TooLarge, "the command, its input and the IDs of its hosts total %s; the limit of a request is %s",
			operator.Size(uint64(len(content))), operator.Size(document.MaxContent)).
			WithHint("select fewer hosts, or ask for a lease with: fleet access request")
	}

	return api.SignalExecution(ctx, fleet.SignalExecutionRequest{
		Action:  fleet.SignalStart,
		Type:    fleet.RolloutType,
		Content: string(content),
		Role:    role,
		Comment: reason,
	})
}
