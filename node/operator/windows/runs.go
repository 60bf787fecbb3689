package windows

import (
	"cmp"
	"context"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/sleep"
)

var runID = lazyregexp.New(`^[0-9a-f]{8}(-[0-9a-f-]*)?$`)

// IsRunID reports whether text can be the ID of a run, or its first eight or more characters.
func IsRunID(text string) bool { return runID.MatchString(text) }

// FindRun returns the run whose ID is text, or starts with it. It returns nil if text should
// be read as the name of a window.
func FindRun(ctx context.Context, api *client.Client, text string) (*fleet.ExecutionView, error) {
	if !runID.MatchString(text) {
		return nil, nil
	}
	found, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{ExecutionId: text}, 2)
	switch {
	case fleet.KindOf(err) == fleet.NotFound:
		if _, missing := State(ctx, api, text); missing == nil {
			return nil, nil
		}
		return nil, err
	case err != nil:
		return nil, err
	case len(found) != 1:
		return nil, fleet.Errorf(fleet.Invalid, "several run IDs start with %s", text).WithHint("list the full IDs with: fleet window history -o name")
	}
	return &found[0], nil
}

// History returns the newest runs of a window, even a removed one; a limit of 0 returns all.
// Without a name, it returns those of all windows and rollouts.
func History(ctx context.Context, api *client.Client, name string, limit int) ([]fleet.ExecutionView, error) {
	if name == "" {
		return allHistory(ctx, api, limit)
	}
	runs, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{Type: fleet.WindowType, Name: name}, limit)
	if err == nil && len(runs) == 0 {
		_, err = State(ctx, api, name)
	}
	return runs, err
}

// allHistory omits the other types of executions, so it may have to read more than limit runs.
func allHistory(ctx context.Context, api *client.Client, limit int) ([]fleet.ExecutionView, error) {
	for asked := limit; ; asked *= 8 {
		runs, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{}, asked)
		complete := asked == 0 || len(runs) < asked
		runs = slices.DeleteFunc(runs, func(r fleet.ExecutionView) bool { return r.Type != fleet.WindowType && r.Type != fleet.RolloutType })
		if limit > 0 && len(runs) >= limit {
			return runs[:limit], err
		}
		if complete {
			return runs, err
		}
	}
}

// Current returns the run with an ID, or else a window's open run, or else its newest. It
// returns nil if the window has never run.
func Current(ctx context.Context, api *client.Client, nameOrID string) (*fleet.ExecutionView, error) {
	if run, err := FindRun(ctx, api, nameOrID); run != nil || err != nil {
		return run, err
	}
	runs, err := History(ctx, api, nameOrID, 0)
	if len(runs) == 0 {
		return nil, err
	}
	return &runs[max(0, slices.IndexFunc(runs, func(r fleet.ExecutionView) bool { return !r.Status.Final() }))], nil
}

// Start starts a window now, even if it is paused, and returns the ID of the run.
func Start(ctx context.Context, api *client.Client, name string, ignoreFreeze bool) (string, error) {
	id, err := api.SignalExecution(ctx, fleet.SignalExecutionRequest{Action: fleet.SignalStart, Type: fleet.WindowType, Name: name, IgnoreFreeze: ignoreFreeze})
	if fleet.KindOf(err) == fleet.NotFound {
		if _, missing := State(ctx, api, name); fleet.KindOf(missing) == fleet.NotFound {
			err = missing // it suggests a name
		}
	}
	return id, err
}

// Stop stops a run, or the open run of a window. It returns the run's ID, or "" if none was open.
func Stop(ctx context.Context, api *client.Client, nameOrID string) (string, error) {
	run, err := Current(ctx, api, nameOrID)
	if run == nil || run.Status.Final() {
		return "", err
	}
	return api.SignalExecution(ctx, fleet.SignalExecutionRequest{Action: fleet.SignalStop, ExecutionId: run.ExecutionId})
}

const (
	firstPoll, slowestPoll = 100 * time.Millisecond, 2 * time.Second

	// maxOutage is how long Wait tolerates a fleet without a quorum. A window may reboot voters.
	maxOutage = 30 * time.Minute
)

// Transient reports whether a read that failed may succeed later.
func Transient(err error) bool {
	return slices.Contains([]fleet.Kind{fleet.NoQuorum, fleet.Unavailable, fleet.Unknown, fleet.NotLeader, fleet.Throttled}, fleet.KindOf(err))
}

// Wait returns a run once it has ended. progress receives each state before that, or the
// error of an attempt that will be repeated.
func Wait(ctx context.Context, api *client.Client, id string, progress func(*fleet.ExecutionView, error)) (*fleet.ExecutionView, error) {
	answered, steps := time.Now(), 0
	for pause := firstPoll; ; pause = min(pause*3/2, slowestPoll) {
		found, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{ExecutionId: id}, 1)
		switch {
		case len(found) == 1 && found[0].Status.Final():
			return &found[0], nil
		case len(found) == 1:
			if answered = time.Now(); len(found[0].Steps) != steps { // the next step may be short
				steps, pause = len(found[0].Steps), firstPoll
			}
			progress(&found[0], nil)
		case ctx.Err() != nil:
		case !Transient(err) || time.Since(answered) > maxOutage:
			return nil, cmp.Or(err, error(fleet.Errorf(fleet.NotFound, "run %s not found", id)))
		default:
			progress(nil, err)
		}
		if !sleep.For(ctx, pause) {
			return nil, context.Cause(ctx)
		}
	}
}
