package runcmd

import (
	"fmt"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/trust/ticket"
)

// Skew is how long before its NotBefore a ticket is accepted, by fleet time. There is no such
// tolerance after NotAfter, because the voters rely on nothing starting later.
const Skew = 60 * time.Second

// State is a command's status on a host. The values are sent on the wire (rpc.DeliverState).
type State uint8

// States.
const (
	Accepted State = 1 // journaled; the result will be reported
	Done     State = 2 // finished, with a result
	Refused  State = 3 // will not run; see Result if set, otherwise Reason
	NotReady State = 4 // cannot be accepted now; retry the delivery
	Staged   State = 5 // journaled, and waiting for a Release
	NotHere  State = 6 // released, but this host does not have the command
)

// ruling is the decision about a valid ticket that targets this host.
type ruling struct {
	state  State
	result fleet.InvocationState // state of the signed result, if state is Refused
	reason string
	code   fleet.ReasonCode // may be empty
	// forget means that the refusal need not be journaled, because a redelivery gets the same answer.
	forget bool
}

// outcome returns the result of a refused command.
func (rule ruling) outcome() Outcome {
	return Outcome{State: rule.result, Code: noExitCode, Reason: rule.reason}.with(rule.code)
}

// decideDelivery decides whether a command that is not in the journal may run, given fleet time and the
// result of Journal.Admits.
func decideDelivery(t *ticket.Ticket, now time.Time, known bool, admits error) ruling {
	if rule, settled := judgeAdmission(known, admits); settled {
		return rule
	}
	switch {
	case now.Before(time.Unix(0, t.NotBefore).Add(-Skew)):
		reason := fmt.Sprintf("the command is not valid until %s (now %s)", stamp(t.NotBefore), stamp(now.UnixNano()))
		return ruling{state: NotReady, reason: reason}
	case now.UnixNano() > t.NotAfter:
		return ruling{state: Refused, result: fleet.DeliveryTimedOut, reason: missedDeadlineReason(t.NotAfter, now)}
	}
	return ruling{state: Accepted}
}

// judgeAdmission runs the first checks for a command that is not in the journal. The host
// cannot vouch for a command that may have run or timed out under a lost journal, and cannot
// decide anything without fleet time.
func judgeAdmission(known bool, admits error) (_ ruling, settled bool) {
	switch {
	case fleet.KindOf(admits) == fleet.Unavailable:
		return ruling{state: NotReady, reason: admits.Error()}, true
	case admits != nil:
		return ruling{state: Refused, result: fleet.Undeliverable, reason: admits.Error(), code: refusalCode(admits), forget: true}, true
	case !known:
		return ruling{state: NotReady, reason: "this host has not recently received the time from enough voters"}, true
	}
	return ruling{}, false
}

func missedDeadlineReason(by int64, now time.Time) string {
	return fmt.Sprintf("missed the start deadline of %s (now %s)", stamp(by), stamp(now.UnixNano()))
}

func stamp(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) }

// course is what to do next with an accepted command that has no result.
type course uint8

const (
	courseWait      course = iota // wait for fleet time or for NotBefore
	courseRun                     // start now
	courseLate                    // missed its start deadline: DeliveryTimedOut
	courseInterrupt               // interrupted by a crash: Interrupted
	courseCancelled               // canceled; must not continue
)

// chooseCourse chooses the course of a dequeued command, including after a restart. A started command
// is restarted only if its document is idempotent, and no command starts after its deadline.
func chooseCourse(e *journal.Entry, t *ticket.Ticket, idempotent bool, now time.Time, known bool) course {
	started := e.Starts > 0
	switch {
	case e.Cancel != nil:
		return courseCancelled
	case started && !idempotent:
		return courseInterrupt
	case !known, now.Before(time.Unix(0, t.NotBefore).Add(-Skew)):
		return courseWait
	case now.UnixNano() <= latestStart(e, t):
		return courseRun
	case started:
		return courseInterrupt
	}
	return courseLate
}

// latestStart returns the command's start deadline on this host, in fleet time.
func latestStart(e *journal.Entry, t *ticket.Ticket) int64 {
	if t.Staged() {
		return min(e.StartBy, t.NotAfter) // after that, another host may have its concurrency slot
	}
	return t.NotAfter
}
