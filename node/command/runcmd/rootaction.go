package runcmd

import (
	"context"
	"fmt"

	"fleet/node/fleet"
)

// RootAction is a plugin that works in the agent, with its permissions, within the step's timeout.
type RootAction func(ctx context.Context, t *Task) error

// Run implements Plugin.
func (a RootAction) Run(ctx context.Context, t *Task) Outcome {
	if !t.Account.Own {
		return failed("%s cannot run as another user", t.Step.Action)
	}
	timeout, err := t.Step.Timeout()
	if err != nil {
		return failed("%v", err)
	}

	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err = a(limited, t)

	switch {
	case err == nil:
		return Outcome{State: fleet.Success}
	case ctx.Err() != nil:
		return StoppedOutcome(ctx, -1)
	case limited.Err() != nil:
		return Outcome{State: fleet.ExecutionTimedOut, Code: -1, Reason: fmt.Sprintf("timed out after %s", timeout)}
	}
	fmt.Fprintln(t.Stderr, err) // the reason may be truncated
	return Outcome{State: fleet.Failed, Code: 1, Reason: err.Error()}
}
