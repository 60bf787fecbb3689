package windows

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/executions"
)

// Runs finds and lists window runs. The history without a name includes rollouts.
var Runs = executions.Kind[fleet.WindowView]{Type: fleet.WindowType, State: State, Find: findRun, All: allHistory}

func findRun(ctx context.Context, api *client.Client, id string) (*fleet.ExecutionView, error) {
	return executions.Find(ctx, api, id, "list the full IDs with: fleet window history -o name")
}

// noLimit is the limit that selects all runs.
const noLimit = 0

// allHistory returns the newest runs of all windows and rollouts. A request can select only one
// type of execution, so it reads all types and drops the others. If too few are left, it starts
// again with a larger request. An error is returned together with any runs that were read.
func allHistory(ctx context.Context, api *client.Client, limit int) ([]fleet.ExecutionView, error) {
	const growth = 8
	otherType := func(r fleet.ExecutionView) bool { return r.Type != fleet.WindowType && r.Type != fleet.RolloutType }

	for asked := limit; ; asked *= growth {
		runs, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{}, asked)
		noMore := asked == noLimit || len(runs) < asked

		runs = slices.DeleteFunc(runs, otherType)
		if limit > 0 && len(runs) >= limit {
			return runs[:limit], err
		}
		if noMore {
			return runs, err
		}
	}
}

// Current returns the run with an ID, or else a window's open run, or else its newest. It
// returns nil if the window has never run.
func Current(ctx context.Context, api *client.Client, nameOrID string) (*fleet.ExecutionView, error) {
	if run, err := Runs.FindRun(ctx, api, nameOrID); run != nil || err != nil {
		return run, err
	}
	runs, err := Runs.History(ctx, api, nameOrID, noLimit)
	if len(runs) == 0 {
		return nil, err // nil if the window has never run
	}

	if open := slices.IndexFunc(runs, func(r fleet.ExecutionView) bool { return !r.Status.Final() }); open >= 0 {
		return &runs[open], nil
	}
	return &runs[0], nil
}

// Start starts a window now, even if it is paused, and returns the ID of the run.
func Start(ctx context.Context, api *client.Client, name string, ignoreFreeze bool) (string, error) {
	id, err := api.SignalExecution(ctx, fleet.SignalExecutionRequest{
		Action:       fleet.SignalStart,
		Type:         fleet.WindowType,
		Name:         name,
		IgnoreFreeze: ignoreFreeze,
	})
	if fleet.KindOf(err) == fleet.NotFound {
		if _, stateErr := State(ctx, api, name); fleet.KindOf(stateErr) == fleet.NotFound {
			err = stateErr // this error suggests a similar name
		}
	}
	return id, err
}

// Stop stops a run, or the open run of a window. It returns the run's ID, or "" if none was open.
func Stop(ctx context.Context, api *client.Client, nameOrID string) (string, error) {
	run, err := Current(ctx, api, nameOrID)
	if err != nil {
		return "", err
	}
	return executions.Stop(ctx, api, run)
}
