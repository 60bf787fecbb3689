package raftfsm

// This file ends a command on the hosts that have missed a deadline. The state machine has no clock, so
// the leader proposes an Expire entry, and each voter compares the deadlines with that entry's time.
//
// An invocation is the row for one host. It is Pending until the host accepts the command. With rate
// control, it is then Staged until the leader gives it a concurrency slot, which makes it Released.
// There are three deadlines: for delivery (ReachBy), for starting (NotAfter), and for finishing.

import (
	"cmp"
	"slices"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// Reasons for invocations that the state machine finishes without a result from the host.
const (
	reasonCancelled = "cancelled; the host was not reached, or did not answer, before the time to deliver was over"

	// These apply only with rate control. The last two are formats for a command that has exceeded
	// MaxErrors, and the second of them also counts unresponsive hosts.
	reasonNoTurn       = "its turn did not come before the time to begin was over"
	reasonNotReleased  = "it was not begun: %d failed, more than MaxErrors %s"
	reasonNotReleased2 = "it was not begun: %d failed or fell silent in their turn, more than MaxErrors %s"
)

// unresponsive reports whether a released target timed out without reporting a result. The
// command itself may have taken the host down.
func unresponsive(row *fleet.Invocation) bool {
	return row.Released != 0 && row.State == fleet.DeliveryTimedOut && row.Has(fleet.HostSilent)
}

// applyExpire times out invocations whose deadline, plus entry.Skew, has passed: the delivery
// deadline for pending targets, the start deadline for staged ones, and the execution deadline
// for the rest. A canceled invocation becomes Cancelled only if it was never delivered,
// because a host that accepted the command and then went offline may have run it to
// completion.
func applyExpire(s *step, e *entry.Expire) (any, error) {
	s.setTime(e.Stamp)
	c, err := s.command(e.Command, e.Attempt)
	if err != nil {
		return nil, err
	}
	if len(e.NotAttempted) > 0 && s.Features() < entry.Level7 {
		return nil, errExtendLevel
	}
	if len(e.Offline) > 0 {
		return s.giveUpOn(c, e.Offline)
	}
	if !c.Open() || !s.overdue(c.ReachBy()) {
		return c, nil
	}

	pendingReasons := undeliveredReasons(e)
	changed := s.beginCommandChange(c)
	for n := range shardCount(c) {
		rows := slices.Clone(s.Shard(c.ID, n))
		for i := range rows {
			row := &rows[i]
			if end, ok := s.timeOut(c, row, pendingReasons[row.Index]); ok {
				changed.move(row, end)
			}
		}
		changed.put(n, rows)
	}
	return changed.finish(), nil
}

type codedReason struct {
	code fleet.ReasonCode
	text string
}

// undeliveredReasons returns what the leader knows about why hosts have not accepted a command, by
// target index: it never tried to reach them, or they refused.
func undeliveredReasons(e *entry.Expire) map[uint32]codedReason {
	reasons := map[uint32]codedReason{}
	for _, index := range e.NotAttempted {
		reasons[index] = codedReason{fleet.HostNotAttempted, fleet.ReasonNotAttempted}
	}
	for _, refusal := range e.Said {
		reasons[refusal.Index] = codedReason{fleet.HostDeclined, fleet.ReasonNotTaken + refusal.Text}
	}
	return reasons
}

// overdue reports whether a deadline, plus entry.Skew, has passed.
func (s *step) overdue(deadline int64) bool { return s.stamp > deadline+int64(entry.Skew) }

// timeOut returns the final result of an invocation that has missed its deadline, or false if
// it has not. The command's delivery deadline must have passed. pendingReason is why the
// host has not accepted the command, or empty if it was unreachable.
func (s *step) timeOut(c *fleet.Command, row *fleet.Invocation, pendingReason codedReason) (fleet.Invocation, bool) {
	const noExitCode = -1
	end := fleet.Invocation{Index: row.Index, State: fleet.DeliveryTimedOut, Code: noExitCode}
	switch {
	case row.State == fleet.Pending:
		why := cmp.Or(pendingReason, codedReason{fleet.HostNotReached, fleet.ReasonNotDelivered})
		s.explain(&end, why.code, why.text)

	case row.State == fleet.CancelPending:
		// The command can no longer start on the host, so the cancel succeeded.
		end.State = fleet.Cancelled
		end.Reason = reasonCancelled

	case row.State == fleet.Staged && s.overdue(c.NotAfter):
		end.Reason = reasonNoTurn

	case row.State.Holds() && s.overdue(c.FinishBy(row)):
		// Holds means that the host may be running the command. A cancel may not have arrived in time,
		// so report a timeout, not Cancelled.
		s.explain(&end, fleet.HostSilent, missingResultReason(row))
		end.Started = row.Started

	default:
		return fleet.Invocation{}, false
	}
	return end, true
}

// missingResultReason describes a host that was allowed to start, but never reported a result.
func missingResultReason(row *fleet.Invocation) string {
	switch {
	case row.Released == 0: // no release time, so no rate control
		return fleet.ReasonNotReported
	case row.State == fleet.Released:
		return fleet.ReasonSilentReleased
	default:
		return fleet.ReasonSilentBegun
	}
}
