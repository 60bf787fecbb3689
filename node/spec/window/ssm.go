package window

// How SSM's API, its events and its pseudo parameters identify windows and describe their runs.

import "fleet/node/fleet"

// ID returns a window's ID in SSM's format.
func ID(name string) string { return "mw-" + fleet.Sum([]byte(name)).String()[:17] }

// TargetID returns the ID of a window's target.
func TargetID(window, target string) string { return fleet.DerivedID(window, "target", target) }

// TaskID returns the ID of a window's task.
func TaskID(window, task string) string { return fleet.DerivedID(window, "task", task) }

// TaskExecutionID returns the ID of a task in one run, which covers its canaries too.
func TaskExecutionID(run, task string) string { return fleet.DerivedID(run, task) }

// SSMStatuses maps the statuses of runs and steps to SSM's, which are fewer.
var SSMStatuses = map[fleet.ExecutionStatus]string{
	fleet.ExecutionPending:    "PENDING",
	fleet.ExecutionInProgress: "IN_PROGRESS",
	fleet.ExecutionSuccess:    "SUCCESS",
	fleet.ExecutionFailed:     "FAILED",
	fleet.ExecutionIncomplete: "FAILED",
	fleet.ExecutionCutOff:     "TIMED_OUT",
	fleet.ExecutionMissed:     "TIMED_OUT",
	fleet.ExecutionCancelled:  "CANCELLED",
	fleet.ExecutionSkipped:    "SKIPPED_OVERLAPPING",
}
