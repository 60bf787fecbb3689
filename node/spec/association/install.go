package association

// An association applies a script or document to hosts on a schedule. Usually each host starts its
// own runs. An "installation", which is an association that installs patches, is an exception. The
// voters start each of its runs as a rollout, so that it has the same safeguards as the patch task
// of a maintenance window.

import (
	"slices"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/window"
)

// InstallTime is how long after its due time an installation may start on a host.
const InstallTime = 4 * time.Hour

// VotersInstall marks an association that only the voters may start, such as an installation.
//
// It goes into the field Problem of an entry in a host's list of associations, which keeps the host
// from running that entry. Agents recognize this exact text, so it cannot be reworded.
const VotersInstall = "the agent needs an upgrade to report this association's installations"

// ErrNestedInstall rejects a document that installs patches in one of its steps.
var ErrNestedInstall = fleet.Errorf(fleet.Invalid, "an association cannot install patches through another document").
	WithHint("use %s directly, or a maintenance window", patchDocument)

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

// CheckInstallSchedule rejects an installation that has no schedule, or one that the voters do not
// support. Only hosts can start runs at boot, or more often than every 5 minutes.
func CheckInstallSchedule(a *fleet.Association) error {
	if !Installs(a) {
		return nil
	}
	if a.Schedule == "" || a.Schedule == fleet.ScheduleBoot || shortRate.MatchString(a.Schedule) {
		return invalid("Schedule", "installing patches requires cron(...), once, or a rate(...) of at least 5 minutes")
	}
	return nil
}

// InstallCalendar returns the calendar of an association's future runs, so that the caller can find
// those that a change freeze would skip. A rate(...) schedule counts from lastDue, the due time of
// the previous run. The result is nil if freezes do not apply, or the schedule is invalid or does
// not recur.
func InstallCalendar(a *fleet.Association, lastDue time.Time) *window.Calendar {
	if !ObeysFreezes(a) {
		return nil
	}

	timetable, err := TimetableOf(ScheduleOf(a), IntervalStart(a, lastDue))
	if err != nil || timetable == nil {
		return nil
	}
	return timetable.calendar
}

// Due returns the first scheduled time after t, without jitter, or zero if there is none. A rate
// counts from t.
func (tt *Timetable) Due(t time.Time) time.Time {
	if tt.rate > 0 {
		return t.Add(tt.rate)
	}
	return tt.calendar.Next(t)
}
