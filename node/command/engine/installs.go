package engine

// The installations of an association that installs patches. Each is a rollout of the newest
// version, which starts on a change or when its schedule is due.

import (
	"cmp"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// NextInstall returns when the next scheduled installation of an association is due, or zero.
// Of several times that are not after now, it returns the last.
func NextInstall(v state.View, name string, now time.Time) time.Time {
	version := v.Newest(fleet.AssociationType, name)
	if version == nil || v.Features() < entry.PatchLevel || v.Paused(fleet.AssociationType, name) {
		return time.Time{}
	}
	a, err := association.Parse(v.DefinedContent(version.Content))
	if err != nil || !association.Installs(a) {
		return time.Time{}
	}

	// The schedule applies only after the newest version has been rolled out.
	rollouts := v.Rollouts(name)
	if rollouts.Open != nil || rollouts.Last == nil || rollouts.Last.Source != version.Index {
		return time.Time{}
	}

	last := time.Unix(0, rollouts.Last.Due)
	timetable, err := association.TimetableOf(association.ScheduleOf(a), last)
	if err != nil || timetable == nil { // the schedule has ended, or does not recur
		return time.Time{}
	}

	// Skip the times that passed during the last installation, and all but the last overdue one.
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
	return due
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

// installObstacle returns the status and reason of an installation that must not start, or "".
func (r *run) installObstacle() (fleet.ExecutionStatus, string) {
	switch {
	case !r.isAssociationInstall():
		return "", ""
	case r.freezeReason() != "":
		return fleet.ExecutionSkipped, r.freezeReason()
	case r.in.Time >= r.e.Due+int64(association.InstallTime):
		obstacle := cmp.Or(r.in.Obstacle, "it was paused, the fleet had no quorum, or the clocks were changed")
		return fleet.ExecutionMissed, "it could not start in time: " + obstacle
	}
	return "", ""
}
