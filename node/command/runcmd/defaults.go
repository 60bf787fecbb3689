package runcmd

import "context"

// stepDefaults is the plugin of document.ActionDefaults, whose inputs the later steps already have.
type stepDefaults struct{}

// Run skips the step, so that it does not count as work if all the others are skipped.
func (stepDefaults) Run(context.Context, *Task) Outcome {
	return Skip("the step only sets onFailure for later steps")
}
