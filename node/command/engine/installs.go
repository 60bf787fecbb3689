package engine

// The runs of an association that the voters start, such as patch installations. Each is a rollout
// of the newest version, which starts on a change or when its schedule is due.

import (
	"cmp"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// NextRollout returns when the next scheduled rollout of an association is due, or zero.
// Of several times that are not after now, it returns the last.
func NextRollout(v state.View, name string, now time.Time) time.Time {
	version := v.Newest(fleet.AssociationType, name)
	if version == nil || v.Features() < entry.PatchLevel || v.Paused(fleet.AssociationType, name) {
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

	// Hosts keep the schedule of other associations, but only once the revision is active.
	awaitsRetry := association.FollowsSSM(a) && !isLastActive(rollouts)
	if !association.RunByVoters(a) && !awaitsRetry {
		return time.Time{}
	}

	last := time.Unix(0, rollouts.Last.Due)
	timetable, err := association.TimetableOf(association.ScheduleOf(a), last)
	if err != nil || timetable == nil { // the schedule has ended, or does not recur
		return time.Time{}
	}

	// Skip the times that passed during the last run, and all but the last overdue one.
	due := timetable.Due(last)
	for i := 0; i < maxMissed && !due.IsZero(); i++ {
		next := timetable.Due(due)
		overlapped := len(rollouts.Last.Steps) > 0 && due.UnixNano() <= rollouts.Last.Ended
		superseded := !next.IsZero() && !next.After(now)
		if !overlapped && !superseded {
			break
		}
		due = next
	}

	// After a long outage, make up for all missed times with one run.
	longOverdue := !due.IsZero() && now.Sub(due) >= association.InstallTime
	if longOverdue && !mustStartInTime(a) {
		return now
	}
	return due
}

// mustStartInTime reports whether a run that is association.InstallTime late is missed, not made up.
func mustStartInTime(a *fleet.Association) bool {
	onlyOnSchedule := association.FollowsSSM(a) && a.ApplyOnlyAtCronInterval
	return association.Installs(a) || onlyOnSchedule
}

// isAssociationInstall reports whether the run is an installation by an association.
func (r *run) isAssociationInstall() bool {
	return r.association != nil && association.Installs(r.association)
}

// checkInstalls rejects an association whose document installs patches, unless the voters start it.
func (r *run) checkInstalls() error {
	switch {
	case r.Features() < entry.PatchLevel:
		return association.ErrInstalls
	case !r.isAssociationInstall():
		return association.ErrNestedInstall
	}
	return nil
}

// startObstacle returns the status and reason of a rollout that must not start, or "".
func (r *run) startObstacle() (fleet.ExecutionStatus, string) {
	switch {
	case association.ObeysFreezes(r.association) && r.freezeReason() != "":
		return fleet.ExecutionSkipped, r.freezeReason()
	case mustStartInTime(r.association) && r.in.Time >= r.e.Due+int64(association.InstallTime):
		obstacle := cmp.Or(r.in.Obstacle, "it was paused, the fleet had no quorum, or the clocks were changed")
		return fleet.ExecutionMissed, "it could not start in time: " + obstacle
	}
	return "", ""
}
