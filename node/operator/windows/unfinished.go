package windows

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
)

// UnstartedTasks warns if stopping or removing a window would end a run between its tasks. One task may
// drain hosts that a later one returns to service. Call it beforehand. The result is advisory, so read
// errors are ignored.
func UnstartedTasks(ctx context.Context, api *client.Client, nameOrID string) []fleet.Warning {
	run, _ := Current(ctx, api, nameOrID)
	if run == nil || run.Type != fleet.WindowType || run.Status.Final() || len(run.Steps) == 0 {
		return nil
	}
	w, err := Content(ctx, api, run.Name)
	if err != nil {
		return nil
	}

	var started, unstarted []string
	for _, step := range run.Steps {
		started = append(started, step.Task)
	}
	for _, task := range OrderedTasks(w) {
		if !slices.Contains(started, task.Name) {
			unstarted = append(unstarted, task.Name)
		}
	}
	if len(unstarted) == 0 {
		return nil
	}

	const message = "window %s: run %.8s has started %s, and ends without %s"
	return []fleet.Warning{{
		Message: fmt.Sprintf(message, run.Name, run.ExecutionId, operator.Some(slices.Compact(started)), operator.Some(unstarted)),
		Remedy:  fmt.Sprintf("if that leaves hosts drained or half done, finish them yourself; see the run with: fleet window attach %.8s", run.ExecutionId),
	}}
}
