package window

import (
	"fleet/node/document"
	"fleet/node/fleet"
)

// TurnsAttribute is "true" if the members of a cluster run the window's scripts and documents one at a time. A
// window from release 0.6.0 or the AWS API does not have it.
const TurnsAttribute = "Turns"

// TakesTurns reports whether that applies to a task. A MaxConcurrency of 100% asks for all hosts at once.
// Patch installations take turns in every window, and runbooks have their own rate control.
func TakesTurns(attributes map[string]string, task *fleet.WindowTask) bool {
	mayDisrupt := task.Patch == "" && task.Runbook == "" && !document.AsksForCheck(task.Parameters)
	return attributes[TurnsAttribute] == "true" && mayDisrupt && task.MaxConcurrency != fleet.Unlimited
}
