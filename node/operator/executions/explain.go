package executions

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/run"
)

// An explainer applies run.ExplainWait to the current command of a run.
type explainer struct {
	command fleet.CommandID
	cancel  func() // nil unless a command is being explained
}

// follow switches to the command of the run's first unfinished step that has one.
func (e *explainer) follow(ctx context.Context, api *client.Client, view *fleet.ExecutionView) {
	var current fleet.CommandID
	for _, step := range view.Steps {
		if current == "" && !step.Status.Final() && !step.CommandHidden {
			current = step.CommandId
		}
	}
	if current == e.command {
		return
	}

	e.stop()
	e.command = current
	if current != "" {
		e.cancel = run.ExplainWait(ctx, api, current)
	}
}

func (e *explainer) stop() {
	if e.cancel != nil {
		e.cancel()
		e.cancel = nil
	}
}
