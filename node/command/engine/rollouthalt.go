package engine

// A rollout sends a new revision of an association to its hosts, a few at a time, as a command. If it
// passes, the revision becomes active. Otherwise the hosts go back to applying the previous one.
//
// A halted rollout starts no further hosts, and never activates its revision. This file decides when
// a rollout halts by itself, and when it stops waiting for the hosts that it has started.
//
// Patch installations are exempt from these rules: hosts do not undo them, and go offline to reboot.

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/association"
)

const (
	reasonRejected = "a host rejected it, and MaxErrors is 0"
	reasonStalled  = "a host went offline during its run, and was not back by the next scheduled time"
)

// stallTime is the least time without progress for which a rollout waits, so that hosts can reboot.
const stallTime = 10 * time.Minute

// lastRolloutCommand returns the command that the rules in this file apply to, or nil. A rollout
// has one task, so only its last step can be open.
func (r *associationRun) lastRolloutCommand() *fleet.Command {
	if r.e.Type != fleet.AssociationType || len(r.e.Steps) == 0 {
		return nil
	}
	step := &r.e.Steps[len(r.e.Steps)-1]
	if step.Installs {
		return nil
	}
	return r.Command(step.Command)
}

// failsByRejection reports whether a host has rejected a rollout that tolerates no failure.
//
// As in SSM, a rejection does not count toward a command's MaxErrors, but it does fail the rollout.
// Without a halt, the command would change all other hosts, which would then have to undo the change.
func (r *associationRun) failsByRejection() bool {
	if r.followsSSM() {
		return false // in this mode, the revision becomes active despite failures
	}

	c := r.lastRolloutCommand()
	if c == nil || c.Count(fleet.Undeliverable) == 0 {
		return false
	}
	if r.task(association.TaskName).MaxErrors != "0" {
		return false
	}

	for row := range r.EachInvocation(c.ID) {
		if row.State == fleet.Undeliverable && outcomeOf(row) == failed {
			return true
		}
	}
	return false
}

// hasHostsToStart reports whether some hosts of a rollout's command still wait for their turn.
func (r *associationRun) hasHostsToStart() bool {
	c := r.lastRolloutCommand()
	return c != nil && c.Count(fleet.Pending, fleet.Staged) > 0
}

// awaitsOnlyLostHosts reports whether all unfinished hosts of a rollout went offline during their run.
//
// Their command can take hours to expire, and would block the association's next rollout until then.
// But the other voters cannot verify the leader's report that a host is offline. So the caller may
// use this only to end a rollout that has already halted. The command stays open, because a host that
// has merely lost its network should finish its run.
func (r *associationRun) awaitsOnlyLostHosts() bool {
	c := r.lastRolloutCommand()
	if c == nil || !c.Open() {
		return false
	}

	for row := range r.EachInvocation(c.ID) {
		if row.State.Final() {
			continue
		}
		if !holdsSlot(row) || !r.in.Offline(c.Targets[row.Index]) {
			return false
		}
	}
	return true
}

// holdsSlot reports whether a host has been given its turn, and has no result yet.
func holdsSlot(row *fleet.Invocation) bool {
	return row.State == fleet.Released || row.State == fleet.InProgress || row.State == fleet.CancelInProgress
}

// stallsSchedule reports whether hosts that went offline during their run hold up the next scheduled
// run of an association in fleet.ModeSSM. No other host would run it until their command expires.
func (r *associationRun) stallsSchedule() bool {
	c := r.lastRolloutCommand()
	if !r.followsSSM() || c == nil {
		return false
	}
	hasRunningHosts := c.Held() > 0
	if !hasRunningHosts || !r.isNextRunDue() {
		return false
	}

	// Wait for stallTime after a host last started or finished.
	rows := r.Invocations(c.ID)
	lastProgress := r.e.Steps[len(r.e.Steps)-1].Started
	for _, row := range rows {
		if row.State != fleet.Cancelled { // the halt itself cancels the hosts that wait
			lastProgress = max(lastProgress, row.Released, row.Ended)
		}
	}
	if r.in.Time < lastProgress+int64(stallTime) {
		return false
	}

	// The rollout can still advance if any of its running hosts is online.
	for _, row := range rows {
		if holdsSlot(&row) && !r.in.Offline(c.Targets[row.Index]) {
			return false
		}
	}
	return true
}

// isNextRunDue reports whether the scheduled time that follows this rollout's has come.
func (r *associationRun) isNextRunDue() bool {
	due := association.IntervalStart(r.association, time.Unix(0, r.e.Due))
	timetable, err := association.TimetableOf(association.ScheduleOf(r.association), due)
	if err != nil || timetable == nil { // the schedule has ended, or does not recur
		return false
	}
	next := timetable.Due(due)
	return !next.IsZero() && next.UnixNano() <= r.in.Time
}
