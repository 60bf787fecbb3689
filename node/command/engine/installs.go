package engine

// An association is a document that is applied to hosts on a schedule. Normally the voters only roll
// out each change, and the hosts then repeat it by themselves. Some associations need coordination
// on every run, such as those that install patches. For them, each scheduled run is another rollout
// of the newest version. This file decides when such a rollout is due, and whether it may start.

import (
	"cmp"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/raftfsm/state"
)

// NextRollout returns when the next scheduled rollout of an association is due, or zero.
// If several scheduled times have passed, it returns the most recent one.
func NextRollout(v state.View, name string, now time.Time) time.Time {
	version := v.Newest(fleet.AssociationType, name)
	if version == nil || v.Paused(fleet.AssociationType, name) {
		return time.Time{}
	}
	a, err := association.Parse(v.DefinedContent(version.Content))
	if err != nil {
		return time.Time{}
	}

	// The schedule applies only after the newest version has been rolled out.
	rollouts := v.Rollouts(name)
	if rollouts.Open != nil || rollouts.Last == nil || rollouts.Last.Source != version.Index {
		return time.Time{}
	}

	// The voters also step in for hosts that normally run the association by themselves: in
	// fleet.ModeSSM, a change that did not become active is tried again at the next scheduled time.
	awaitsRetry := association.FollowsSSM(a) && !isLastActive(rollouts)
	if !association.RunByVoters(a) && !awaitsRetry {
		return time.Time{}
	}

	since := rollouts.Last.Due
	if association.Continues(a) { // during a pause, the other system may have run it
		since = max(since, v.Definition(fleet.AssociationType, name).Resumed)
	}
	from := association.IntervalStart(a, time.Unix(0, since))
	timetable, err := association.TimetableOf(association.ScheduleOf(a), from)
	if err != nil || timetable == nil { // the schedule has ended, or does not recur
		return time.Time{}
	}

	due := nextUnskippedTime(timetable, rollouts.Last, from, now)

	// After a long outage, make up for all missed times with one run.
	longOverdue := !due.IsZero() && now.Sub(due) >= association.InstallTime
	if longOverdue && !mustStartInTime(a) {
		return now
	}
	return due
}

// nextUnskippedTime returns the scheduled time that follows the last rollout, or zero. It skips the
// times that passed while that rollout ran, and all overdue times except the most recent. For example,
// if an hourly rollout last ran at 1:00 and it is now 4:30, it returns 4:00.
func nextUnskippedTime(timetable *association.Timetable, last *state.Execution, from, now time.Time) time.Time {
	due := timetable.Due(from)
	for i := 0; i < maxMissed && !due.IsZero(); i++ {
		next := timetable.Due(due)
		duringLastRun := len(last.Steps) > 0 && due.UnixNano() <= last.Ended
		nextIsDueToo := !next.IsZero() && !next.After(now)
		if !duringLastRun && !nextIsDueToo {
			break
		}
		due = next
	}
	return due
}

// mustStartInTime reports whether the runs of a must start within association.InstallTime of their
// scheduled time. A later run is then recorded as missed, instead of starting late.
func mustStartInTime(a *fleet.Association) bool {
	onlyOnSchedule := association.FollowsSSM(a) && association.AwaitsSchedule(a)
	return association.Installs(a) || onlyOnSchedule
}

// isAssociationInstall reports whether the run is an installation by an association.
func (r *run) isAssociationInstall() bool {
	return r.association != nil && association.Installs(r.association)
}

// startObstacle returns the status and reason of a rollout that must not start, or "".
func (r *associationRun) startObstacle() (fleet.ExecutionStatus, string) {
	switch {
	case r.obeysFreezes() && r.freezeReason() != "":
		return fleet.ExecutionSkipped, r.freezeReason()
	case mustStartInTime(r.association) && r.in.Time >= r.e.Due+int64(association.InstallTime):
		obstacle := cmp.Or(r.in.Obstacle, "it was paused, the fleet had no quorum, or the clocks were changed")
		return fleet.ExecutionMissed, "it could not start in time: " + obstacle
	}
	return "", ""
}
