package fleet

// Status is SSM's Status and StatusDetails of a whole command, from the
// states of its targets (semantics of SSM's user guide, "command status").
// Audit lines hold the result, so a change to it needs a new feature level.
func (c *Command) Status() (status, details string) {
	count := c.Count
	total := len(c.Targets)
	switch {
	case c.Cancelled():
		return "Cancelling", "Cancelling"
	case c.Open() && count(Pending, Staged) == total:
		return "Pending", "Pending"
	case c.Open():
		return "InProgress", "InProgress"
	case total == 0:
		return "Failed", "NoInstancesInTag"
	}

	// All targets have ended. The first case that applies decides. MaxErrors must be
	// exceeded, not just reached: a limit of 0 tolerates no errors.
	_, maxErrors := c.Limits()
	succeeded := count(Success)
	failed := count(Failed, Interrupted)
	cancelled := count(Cancelled)
	eligible := total - count(Undeliverable, InvalidPlatform) // targets that refused the command are not errors
	allOrTooMany := func(n int) bool { return n == total || n > maxErrors }

	switch {
	case succeeded == total, succeeded > 0 && succeeded == eligible:
		return "Success", "Success"
	case eligible == 0:
		return "Failed", "Undeliverable"
	case cancelled > 0 && cancelled+succeeded == eligible:
		return "Cancelled", "Cancelled" // canceled before completion, with no other failure
	case failed > maxErrors:
		return "Failed", "Failed"
	case allOrTooMany(count(ExecutionTimedOut)):
		return "TimedOut", "ExecutionTimedOut"
	case c.Failures() > maxErrors: // failures, timeouts and missing results together
		return "Failed", "Failed"
	case failed+count(Terminated) == eligible:
		return "Failed", "Failed"
	case allOrTooMany(count(DeliveryTimedOut)):
		return "TimedOut", "DeliveryTimedOut"
	default:
		return "Failed", "Incomplete"
	}
}
