package state

import "fleet/node/fleet"

// The condition that pauses automation after a restore, and its values.
const (
	AutomationCondition = "automation"
	AutomationPaused    = "paused"
	AutomationResumed   = "resumed"
)

// PausedSince returns the stamp of the restore while it pauses automation, and otherwise 0.
func (v View) PausedSince() int64 { return v.automationSince(AutomationPaused) }

// ResumedAt returns the stamp at which such a pause ended, or 0.
func (v View) ResumedAt() int64 { return v.automationSince(AutomationResumed) }

func (v View) automationSince(value string) int64 {
	if c := v.Condition(AutomationCondition); c != nil && c.Value == value {
		return c.Since
	}
	return 0
}

// HoldsCommand reports whether an open command is from before the restore, and waits for the end
// of the pause. The lost fleet may have cancelled it.
func (v View) HoldsCommand(c *fleet.Command) bool {
	since := v.PausedSince()
	return since != 0 && c.Created <= since && !c.Cancelled()
}

// HoldsExecution is HoldsCommand for a run of a window, a rollout or a runbook.
func (v View) HoldsExecution(e *Execution) bool {
	since := v.PausedSince()
	return since != 0 && e.Due <= since && v.StoppedBy(e.ID) == ""
}
