package runcmd

import (
	"context"
	"errors"
	"fmt"

	"fleet/node/fleet"
)

// RootAction is a plugin that works in the agent, with its permissions, within the step's timeout.
type RootAction func(ctx context.Context, t *Task) error

// Run implements Plugin.
func (a RootAction) Run(ctx context.Context, t *Task) Outcome {
	timeout, err := t.Step.Timeout()
	if !t.Account.Own {
		err = errors.New(t.Step.Action + " cannot run as another user")
	}
	if err != nil {
		return Outcome{State: fleet.Failed, Code: -1, Reason: err.Error()}
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	switch err = a(limited, t); {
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
