package rollout

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/window"
)

// Request asks the approvers of a role to run a task with its permissions, and returns the ID of the rollout.
func Request(ctx context.Context, api *client.Client, task fleet.WindowTask, role, reason string) (string, error) {
	content, err := window.Encode(&fleet.Window{Duration: window.MaxDuration.String(), Tasks: []fleet.WindowTask{task}})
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
