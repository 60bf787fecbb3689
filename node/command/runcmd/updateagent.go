package runcmd

import (
	"context"
	"fmt"
)

// noAgentUpdate is the plugin of SSM's actions that update its agent. Schedules written for SSM
// often run one before patching, so it does not fail.
type noAgentUpdate struct{}

// Run skips the step.
func (noAgentUpdate) Run(_ context.Context, t *Task) Outcome {
	o := Skip("the agent is unchanged; fleet upgrades itself with: fleet upgrade")
	fmt.Fprintln(t.Stdout, o.Reason)
	return o
}
