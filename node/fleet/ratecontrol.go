package fleet

import (
	"strconv"
	"strings"
	"time"
)

// Unlimited is the value of MaxConcurrency or MaxErrors that imposes no limit.
const Unlimited = "100%"

// SSM's patterns of MaxConcurrency and MaxErrors.
var (
	concurrencyPattern = compileLazily(`^([1-9][0-9]{0,6}|[1-9][0-9]%|[1-9]%|100%)$`)
	maxErrorsPattern   = compileLazily(`^(0|[1-9][0-9]{0,6}|[1-9][0-9]%|[0-9]%|100%)$`)
)

// CheckConcurrency validates a MaxConcurrency.
func CheckConcurrency(s string) error {
	if len(s) <= 7 && concurrencyPattern().MatchString(s) {
		return nil
	}
	return CodeErrorf(Invalid, "ValidationException", "invalid MaxConcurrency %.16q: expected a number of at least 1, or 1%% to 100%%", s).
		WithHint("for example 10, or 25%% of the targets")
}

// CheckMaxErrors validates a MaxErrors.
func CheckMaxErrors(s string) error {
	if len(s) <= 7 && maxErrorsPattern().MatchString(s) {
		return nil
	}
	return CodeErrorf(Invalid, "ValidationException", "invalid MaxErrors %.16q: expected a number of at least 0, or 0%% to 100%%", s).
		WithHint("for example 0, to stop at the first error, or 10%% of the targets")
}

// resolveCount converts a number or "N%" to a count out of n targets, rounded down.
func resolveCount(s string, n int) int {
	if digits, ok := strings.CutSuffix(s, "%"); ok {
		percent, _ := strconv.Atoi(digits) // already validated
		return n * percent / 100
	}
	number, _ := strconv.Atoi(s)
	return min(number, n)
}

// Limits returns how many targets may run the command concurrently, and how many errors it
// tolerates. Percentages are rounded down, but concurrency is at least 1. Once more than
// errors targets have failed, no further target starts.
func (c *Command) Limits() (concurrency, errors int) {
	n := len(c.Targets)
	return max(1, resolveCount(c.MaxConcurrency, n)), resolveCount(c.MaxErrors, n)
}

// Staged reports whether hosts accept the command and then wait to be released. Otherwise they
// start immediately.
func (c *Command) Staged() bool { return c.RateControlled() || c.OnOffline != WaitForOffline }

// RateControlled reports whether hosts may have to wait for each other. Neither limit can take effect
// if all targets may run at once, and MaxErrors could be exceeded only by the last one.
func (c *Command) RateControlled() bool {
	n := len(c.Targets)
	concurrency, errors := c.Limits()
	limited := n > 1 && (concurrency < n || errors < n-1)
	return c.Turns || limited
}

// Failures returns how many targets count toward MaxErrors: those that SSM counts, plus
// released targets that never reported a result. Otherwise a command that crashes every host
// would produce no errors.
func (c *Command) Failures() int {
	return c.Count(Failed, ExecutionTimedOut, Interrupted) + int(c.Silent)
}

// Stopped reports whether a staged command has exceeded MaxErrors, so that no more targets start.
func (c *Command) Stopped() bool {
	_, errors := c.Limits()
	return c.Staged() && c.Failures() > errors
}

// Held returns how many targets occupy a concurrency slot: those that were released and have
// no result yet.
func (c *Command) Held() int { return c.Count(Released, InProgress, CancelInProgress) }

// ReachBy returns the delivery deadline, after which a host that has not accepted the command
// must not start it. It includes any extension.
func (c *Command) ReachBy() int64 { return max(c.OnlineBy(), c.ExtendedTo) }

// OnlineBy returns the delivery deadline that the operator asked for. A host that is offline
// until then does not receive the command.
func (c *Command) OnlineBy() int64 {
	return min(c.NotAfter, c.Created+int64(c.DeliverySeconds)*int64(time.Second))
}

// Urgent reports whether the delivery timeout is under a minute, like that of a session. Such a
// command is wanted now or not at all, so its deadlines are never extended.
func (c *Command) Urgent() bool { return time.Duration(c.DeliverySeconds)*time.Second < time.Minute }

// StartBy returns the start deadline of a target released at the given time: one delivery
// timeout later, but not after NotAfter.
func (c *Command) StartBy(released int64) int64 {
	return min(c.NotAfter, released+int64(c.DeliverySeconds)*int64(time.Second))
}

// OverBy returns the time by which a target released at the given time must have finished,
// whether or not it reports a result.
func (c *Command) OverBy(released int64) int64 { return c.StartBy(released) + (c.Expires - c.NotAfter) }

// FinishBy returns the time by which an invocation that holds a concurrency slot must have finished.
func (c *Command) FinishBy(row *Invocation) int64 {
	if row.Released == 0 { // unless the command is staged, all targets share its deadline
		return c.Expires
	}
	return c.OverBy(row.Released)
}

// Hear returns an invocation's next state after its host reports Staged or InProgress. A host
// that reports InProgress without having been released is ignored, so it cannot claim a
// concurrency slot; only its final result is accepted.
func (c *Command) Hear(row, reported InvocationState) InvocationState {
	switch staged := c.Staged(); {
	case staged && reported == Staged && row == Pending:
		return Staged
	case staged && reported == InProgress && row == Released:
		return InProgress
	case !staged && reported == InProgress && row == Pending:
		return InProgress
	case !staged && reported == InProgress && row == CancelPending:
		return CancelInProgress
	}
	return row
}
