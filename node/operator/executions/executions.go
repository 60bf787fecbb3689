// Package executions finds, lists, stops and follows runs, whether of windows, runbooks or rollouts.
package executions

import (
	"context"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/sleep"
)

var runID = lazyregexp.New(`^[0-9a-f]{8}(-[0-9a-f-]*)?$`)

// IsID reports whether text can be the ID of a run, or its first eight or more characters.
func IsID(text string) bool { return runID.MatchString(text) }

// A Kind provides access to the runs of one definition type, such as windows or runbooks.
type Kind[View any] struct {
	Type  string
	State func(ctx context.Context, api *client.Client, name string) (*View, error) // fails for an unknown name
	Find  func(ctx context.Context, api *client.Client, id string) (*fleet.ExecutionView, error)
	All   func(ctx context.Context, api *client.Client, limit int) ([]fleet.ExecutionView, error)
}

// FindRun returns the run whose ID is text, or starts with it. It returns nil if text should
// be read as a name.
func (k Kind[View]) FindRun(ctx context.Context, api *client.Client, text string) (*fleet.ExecutionView, error) {
	if !IsID(text) {
		return nil, nil
	}

	run, err := k.Find(ctx, api, text)
	if fleet.KindOf(err) == fleet.NotFound {
		// A definition can have a name that looks like an ID.
		if _, stateErr := k.State(ctx, api, text); stateErr == nil {
			return nil, nil
		}
	}
	return run, err
}

// History returns the newest runs of a definition, even if it was removed. With an empty name, it
// returns the runs of all definitions of this kind. A limit of 0 means no limit.
func (k Kind[View]) History(ctx context.Context, api *client.Client, name string, limit int) ([]fleet.ExecutionView, error) {
	if name == "" {
		return k.All(ctx, api, limit)
	}
	runs, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{Type: k.Type, Name: name}, limit)
	if err == nil && len(runs) == 0 {
		// An unknown name has no runs either, but is an error.
		_, err = k.State(ctx, api, name)
	}
	return runs, err
}

// Find returns the run of any type whose ID starts with id.
func Find(ctx context.Context, api *client.Client, id, ambiguousHint string) (*fleet.ExecutionView, error) {
	const limit = 2 // enough to detect an ambiguous ID
	found, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{ExecutionId: id}, limit)
	switch {
	case err != nil:
		return nil, err
	case len(found) == 0:
		return nil, fleet.Errorf(fleet.NotFound, "run %s not found", id)
	case len(found) > 1:
		return nil, fleet.Errorf(fleet.Invalid, "several run IDs start with %s", id).WithHint("%s", ambiguousHint)
	}
	return &found[0], nil
}

// Stop stops a run and returns its ID. It returns "" for nil, and for a run that has ended.
func Stop(ctx context.Context, api *client.Client, run *fleet.ExecutionView) (string, error) {
	if run == nil || run.Status.Final() {
		return "", nil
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
	switch fleet.KindOf(err) {
	case fleet.NoQuorum, fleet.Unavailable, fleet.Unknown, fleet.NotLeader, fleet.Throttled:
		return true
	}
	return false
}

// Wait returns a run once it has ended. progress receives each state before that, or the
// error of an attempt that will be repeated.
func Wait(ctx context.Context, api *client.Client, id string, progress func(*fleet.ExecutionView, error)) (*fleet.ExecutionView, error) {
	var slowStep explainer
	defer slowStep.stop()

	return poll(ctx, api, id, func(run *fleet.ExecutionView, err error) (done bool) {
		progress(run, err)
		if err == nil {
			slowStep.follow(ctx, api, run)
		}
		return false
	})
}

// WaitUntil returns a run once it has ended, or meets a condition.
func WaitUntil(ctx context.Context, api *client.Client, id string, met func(*fleet.ExecutionView) bool) (*fleet.ExecutionView, error) {
	return poll(ctx, api, id, func(run *fleet.ExecutionView, err error) bool { return err == nil && met(run) })
}

// poll reads a run until it has ended, or visit returns true. visit gets what Wait's progress does.
func poll(ctx context.Context, api *client.Client, id string, visit func(*fleet.ExecutionView, error) bool) (*fleet.ExecutionView, error) {
	lastResponse := time.Now()
	stepCount := 0
	for pause := firstPoll; ; pause = min(pause*3/2, slowestPoll) {
		run, err := readRun(ctx, api, id)
		if err == nil {
			if run.Status.Final() || visit(run, nil) {
				return run, nil
			}
			lastResponse = time.Now()
			if len(run.Steps) != stepCount {
				// A new step has started and may be short, so reset the polling backoff.
				stepCount = len(run.Steps)
				pause = firstPoll
			}
		} else if ctx.Err() == nil { // a cancellation is reported below, with its cause
			if !Transient(err) || time.Since(lastResponse) > maxOutage {
				return nil, err
			}
			visit(nil, err)
		}

		if !sleep.For(ctx, pause) {
			return nil, context.Cause(ctx)
		}
	}
}

// readRun returns the current state of a run.
func readRun(ctx context.Context, api *client.Client, id string) (*fleet.ExecutionView, error) {
	const limit = 1
	found, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{ExecutionId: id}, limit)
	if err != nil {
		return nil, err
	}
	if len(found) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "run %s not found", id)
	}
	return &found[0], nil
}

// maxLookBack is how many runs LastTrouble reads.
const maxLookBack = 1000

// hasOutcome reports whether a run shows if its work can succeed. One that is still open, was
// skipped or was stopped by an operator does not.
func hasOutcome(run fleet.ExecutionView) bool {
	return run.Status.Final() && run.Status != fleet.ExecutionSkipped && run.Status != fleet.ExecutionCancelled
}

// LastTrouble returns the newest run with an outcome, if it failed, was missed or left work undone,
// and otherwise nil. newest is the newest run of a window or runbook, or nil. A later run without an
// outcome has fixed nothing, so it does not hide a failure.
func LastTrouble(ctx context.Context, api *client.Client, newest *fleet.ExecutionView) (*fleet.ExecutionView, error) {
	if newest == nil {
		return nil, nil
	}

	last := *newest
	if !hasOutcome(last) {
		runs, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{Type: last.Type, Name: last.Name}, maxLookBack)
		if err != nil {
			return nil, err
		}

		// Under rate control, a runbook's run has a child run for each target, which is only a part of it.
		isPart := func(run fleet.ExecutionView) bool {
			return run.Run != nil && slices.ContainsFunc(runs, func(p fleet.ExecutionView) bool { return p.ExecutionId == run.Run.Parent })
		}
		i := slices.IndexFunc(runs, func(run fleet.ExecutionView) bool { return hasOutcome(run) && !isPart(run) })
		if i < 0 {
			return nil, nil
		}
		last = runs[i]
	}

	if last.Status == fleet.ExecutionSuccess {
		return nil, nil
	}
	return &last, nil
}
