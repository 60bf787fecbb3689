package runbooks

// This file stops runs of runbooks. A stopped run does not end at once: it first executes its
// onCancel and cleanup steps. StopAll waits for those, so that a runbook can then be deleted.

import (
	"context"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/executions"
	"fleet/node/spec/window"
)

// Stop stops a run, and returns its state from before. It does nothing if the run has ended.
func Stop(ctx context.Context, api *client.Client, id string) (*fleet.ExecutionView, error) {
	run, err := Find(ctx, api, id)
	if err != nil {
		return run, err
	}
	_, err = executions.Stop(ctx, api, run)
	return run, err
}

// ForceStop is like Stop, but also cancels or skips onCancel and cleanup steps.
func ForceStop(ctx context.Context, api *client.Client, id string) (*fleet.ExecutionView, error) {
	run, err := Find(ctx, api, id)
	if err != nil || run.Status.Final() {
		return run, err
	}
	_, err = api.SignalExecution(ctx, fleet.SignalExecutionRequest{Action: fleet.SignalForceStop, ExecutionId: run.ExecutionId})
	return run, err
}

// StopAll stops the runs of some runbooks, including those that start meanwhile, and waits until
// they have ended. It fails if their cleanup does. report receives each run when it is stopped
// and when it has ended.
func StopAll(ctx context.Context, api *client.Client, names []string, report func(*fleet.ExecutionView)) error {
	stopped, err := stopAndWait(ctx, api, names, report)
	if err != nil {
		return err
	}

	var failure error // does not end the loop, so that every run is reported
	for _, id := range stopped {
		run, err := Find(ctx, api, id)
		if err != nil {
			return err
		}
		report(run)
		if step := failedCleanupStep(run); step != nil {
			failure = fleet.Errorf(fleet.Conflict, "step %s of run %.8s failed to clean up, so nothing was deleted", step.Task, id).
				WithHint("check its hosts, and then repeat the command")
		}
	}
	return failure
}

// failedCleanupStep returns the last step of a finished run if it is a cleanup that failed, or nil.
func failedCleanupStep(run *fleet.ExecutionView) *fleet.StepView {
	if len(run.Steps) == 0 {
		return nil
	}
	last := &run.Steps[len(run.Steps)-1]
	if last.Cleanup && last.Status != fleet.ExecutionSuccess && last.Status != fleet.ExecutionCancelled {
		return last
	}
	return nil
}

// stopAndWait stops the runs of some runbooks until none is unfinished, and returns their IDs.
func stopAndWait(ctx context.Context, api *client.Client, names []string, report func(*fleet.ExecutionView)) (stopped []string, _ error) {
	const pollInterval = time.Second / 4
	for {
		unfinished, err := listUnfinishedRuns(ctx, api, names)
		switch {
		case err != nil:
			// Once a run has been stopped, wait out an outage to learn how it ended.
			retry := len(stopped) > 0 && executions.Transient(err)
			if !retry {
				return nil, err
			}
		case len(unfinished) == 0:
			return stopped, nil
		default:
			stopped, err = stopNewRuns(ctx, api, unfinished, stopped, report)
			if err != nil {
				return nil, err
			}
		}

		if !sleep.For(ctx, pollInterval) {
			return nil, context.Cause(ctx)
		}
	}
}

// stopNewRuns stops the runs whose IDs are not yet in stopped, and returns that list with them added.
func stopNewRuns(ctx context.Context, api *client.Client, runs []fleet.ExecutionView, stopped []string,
	report func(*fleet.ExecutionView)) ([]string, error) {
	for i := range runs {
		run := &runs[i]
		if slices.Contains(stopped, run.ExecutionId) {
			continue
		}
		if _, err := executions.Stop(ctx, api, run); err != nil {
			return nil, err
		}
		stopped = append(stopped, run.ExecutionId)
		report(run)
	}
	return stopped, nil
}

func listUnfinishedRuns(ctx context.Context, api *client.Client, names []string) (open []fleet.ExecutionView, _ error) {
	for _, name := range names {
		if err := window.CheckName(name); err != nil { // an empty name would match all
			return nil, err
		}
		runs, err := Unfinished(ctx, api, name)
		if err != nil && fleet.KindOf(err) != fleet.NotFound {
			return nil, err
		}
		open = append(open, runs...)
	}
	return withoutChildren(open), nil
}
