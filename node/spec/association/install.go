package association

// An association that installs patches is never run by its hosts. The voters start each
// installation as a rollout, so that it has the safeguards of a window's patch task.

import (
	"slices"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/window"
)

// InstallTime is how long after its due time an installation may start on a host.
const InstallTime = 4 * time.Hour

// VotersInstall is the Problem of every assignment that only the voters may start, such as an
// installation. It keeps hosts of every release from running it. Hosts match this text, and
// older ones report it.
const VotersInstall = "the agent needs an upgrade to report this association's installations"

// Errors for a document that installs patches in one of its steps. Below feature level 6,
// voters return ErrInstalls for every installation.
var (
	ErrInstalls = fleet.Errorf(fleet.Invalid, "an association can scan for patches, but not install them").
			WithHint("a maintenance window keeps clusters and the quorum available: fleet window put NAME --patch")
	ErrNestedInstall = fleet.Errorf(fleet.Invalid, "an association cannot install patches through another document").
				WithHint("use %s directly, or a maintenance window", patchDocument)
)

const patchDocument = "AWS-RunPatchBaseline"

// Installs reports whether an association installs patches.
func Installs(a *fleet.Association) bool {
	if a.Patch == fleet.PatchInstall {
		return true
	}
	name, _ := fleet.CutSelector(document.NameOf(a.Document))
	return document.Patches(name) && slices.Contains(a.Parameters["Operation"], fleet.PatchInstall)
}

// RunsOnHosts reports whether hosts start runs of an association on their own schedule.
func RunsOnHosts(a *fleet.Association) bool {
	return a.Schedule != fleet.ScheduleOnce && !RunByVoters(a)
}

// CheckInstallSchedule rejects an installation whose schedule only hosts could keep.
func CheckInstallSchedule(a *fleet.Association) error {
	if Installs(a) && (a.Schedule == "" || a.Schedule == fleet.ScheduleBoot || shortRate.MatchString(a.Schedule)) {
		return invalid("Schedule", "installing patches requires cron(...), once, or a rate(...) of at least 5 minutes")
	}
	return nil
}

// InstallCalendar returns the times of the runs that follow one that was due at last, or
// nil unless the association recurs and obeys freezes.
func InstallCalendar(a *fleet.Association, last time.Time) *window.Calendar {
	if tt, err := TimetableOf(ScheduleOf(a), last); err == nil && tt != nil && ObeysFreezes(a) {
		return tt.calendar
	}
	return nil
}

// Due returns the first scheduled time after t, without jitter, or zero if there is none. A rate
// counts from t.
func (tt *Timetable) Due(t time.Time) time.Time {
	if tt.rate > 0 {
		return t.Add(tt.rate)
	}
	return tt.calendar.Next(t)
}
