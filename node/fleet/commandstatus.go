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

	// The limit must be exceeded, not just reached: a limit of 0 tolerates no errors.
	_, limit := c.Limits()
	refused := count(Undeliverable, InvalidPlatform)
	switch success := count(Success); {
	case success == total, success > 0 && success+refused == total:
		return "Success", "Success"
	case refused == total:
		return "Failed", "Undeliverable"
	case count(Cancelled) > 0 && count(Cancelled)+success+refused == total:
		return "Cancelled", "Cancelled" // canceled before completion, with no other failure
	case count(Failed, Interrupted) > limit:
		return "Failed", "Failed"
	case count(ExecutionTimedOut) == total, count(ExecutionTimedOut) > limit:
		return "TimedOut", "ExecutionTimedOut"
	case c.Failures() > limit, count(Failed, Interrupted, Terminated)+refused == total:
		return "Failed", "Failed"
	case count(DeliveryTimedOut) == total, count(DeliveryTimedOut) > limit:
		return "TimedOut", "DeliveryTimedOut"
	default:
		return "Failed", "Incomplete"
	}
}
