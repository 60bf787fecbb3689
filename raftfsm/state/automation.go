package state

import "fleet/node/fleet"

// The condition that pauses automation after a restore, and its values.
const (
	AutomationCondition = "automation"
	AutomationPaused    = "paused"
	AutomationResumed   = "resumed"
)

// RestoreCondition has the number of the epoch that the last restore or recovery started.
const RestoreCondition = "restore"

// PredatesRestore reports whether something that began at a stamp may have progressed further
// in the state that a restore or recovery has lost.
func (v View) PredatesRestore(stamp int64) bool {
	c := v.Condition(RestoreCondition)
	return c != nil && stamp <= c.Since
}

// PausedSince returns the time of the restore that paused automation, or 0 if automation is
// not paused.
func (v View) PausedSince() int64 { return v.automationSince(AutomationPaused) }

// ResumedAt returns when automation was resumed after a restore, or 0.
func (v View) ResumedAt() int64 { return v.automationSince(AutomationResumed) }

func (v View) automationSince(value string) int64 {
	if c := v.Condition(AutomationCondition); c != nil && c.Value == value {
		return c.Since
	}
	return 0
}

// HoldsCommand reports whether an open command predates the restore and must wait until
// automation resumes. It may have been canceled in the state that was lost.
func (v View) HoldsCommand(c *fleet.Command) bool {
	since := v.PausedSince()
	return since != 0 && c.Created <= since && !c.Cancelled()
}

// HoldsExecution reports whether an execution predates the restore and must wait until
// automation resumes.
func (v View) HoldsExecution(e *Execution) bool {
	since := v.PausedSince()
	return since != 0 && e.Due <= since && v.StoppedBy(e.ID) == ""
}
