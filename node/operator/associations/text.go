package associations

// Descriptions of associations that all front ends share.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
	"fleet/node/spec/window"
)

func join(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), "; ")
}

func usesText(uses []string) string { return windows.Abbreviate(strings.Join(uses, ", ")) }

// StartedBy returns the operator or change that started rollouts[0]. rollouts is sorted newest first.
func StartedBy(rollouts []fleet.ExecutionView) string {
	cause := "a change"
	if repeatsActiveVersion(rollouts) {
		cause = "the schedule"
	}
	return cmp.Or(string(rollouts[0].StartedBy), usesText(Triggers(rollouts)), cause)
}

// repeatsActiveVersion reports whether the rollout before rollouts[0] had already activated its version.
func repeatsActiveVersion(rollouts []fleet.ExecutionView) bool {
	for _, earlier := range rollouts[1:] {
		if earlier.Name == rollouts[0].Name {
			return earlier.Activated && earlier.Version == rollouts[0].Version
		}
	}
	return false
}

// HostDetails explains the status of an association on a host.
func HostDetails(h *fleet.AssociationHost) string {
	var drift string
	if h.RecurringDrift {
		drift = "recurring drift: " + operator.Count(h.Corrections, "correction") + " in 7 days"
	}
	return join(h.Reason, CurrentChanges(h), drift)
}

// Notes lists what needs attention in an association. unapplied is from Unapplied.
func Notes(v *fleet.AssociationView, unapplied []string) string {
	var note, drift string
	switch {
	case v.Paused:
		note = "paused"
	case Rolling(v):
		note = fmt.Sprintf("rolling out version %d", v.Version)
	case StatusOf(v).Problem != "":
		note = "cannot run"
	case v.Pending:
		note = fmt.Sprintf("version %d is waiting for its rollout", v.Version)
	case len(unapplied) > 0:
		note = fmt.Sprintf("rollout of %s %s; hosts keep the previous values", usesText(unapplied), RolloutEnding(v.Rollout))
	case LastRolloutFailed(v):
		note = fmt.Sprintf("rollout of version %d %s", v.Version, RolloutEnding(v.Rollout))
	case v.Deferred != "":
		note = DeferredText(v)
	}
	if n := v.Hosts.RecurringDrift; n > 0 {
		drift = "recurring drift on " + operator.Count(n, "host")
	}
	return join(note, drift)
}

// DeferredText describes an association whose Deferred is set.
func DeferredText(v *fleet.AssociationView) string {
	return fmt.Sprintf("version %d has not run; %s", v.Version, v.Deferred)
}

// RolloutEnding describes how a rollout that did not pass has ended.
func RolloutEnding(r *fleet.ExecutionView) string {
	switch r.Status {
	case fleet.ExecutionCancelled:
		return "was cancelled"
	case fleet.ExecutionSkipped:
		return "was skipped"
	case fleet.ExecutionMissed:
		return "was missed"
	default:
		return "failed"
	}
}

// ProblemWarnings explains why an association cannot run or is waiting.
func ProblemWarnings(v *fleet.AssociationView) []fleet.Warning {
	switch {
	case v.Problem == "":
		return nil
	case v.AutomationPaused:
		return []fleet.Warning{{Message: fmt.Sprintf("association %s is waiting: %s", v.Name, v.Problem)}}
	case WaitsForCanaries(v):
		return []fleet.Warning{{
			Message: fmt.Sprintf("association %s is waiting: %s", v.Name, v.Problem),
			Remedy:  "the rollout starts when a canary is available; see: fleet node ls",
		}}
	}
	return []fleet.Warning{{
		Message: fmt.Sprintf("association %s cannot run: %s", v.Name, v.Problem),
		Remedy:  cmp.Or(v.Remedy, "fix the cause, or update the association; to change only its owner: fleet state put "+v.Name+" --owner NAME"),
	}}
}

// ScheduleText describes when hosts apply an association.
func ScheduleText(a *fleet.Association) string {
	text := a.Schedule
	if strings.HasPrefix(strings.ToLower(text), "cron") {
		text += " " + cmp.Or(a.ScheduleTimezone, "UTC")
	}
	if a.ScheduleOffset != 0 {
		text += ", " + operator.Count(a.ScheduleOffset, "day") + " later"
	}
	if a.ApplyOnlyAtCronInterval {
		text += ", only at these times"
	}
	if association.Continues(a) {
		text += ", continued from " + a.ContinueFrom
	}
	if a.SkipDuringFreeze {
		text += ", except during freezes"
	}
	return text
}

// NextTimes returns the next times of a cron() schedule. Hosts spread their runs after each.
func NextTimes(a *fleet.Association, now time.Time) (times []time.Time) {
	schedule := &fleet.Window{Schedule: a.Schedule, ScheduleTimezone: a.ScheduleTimezone, ScheduleOffset: a.ScheduleOffset}
	calendar, err := window.CalendarOf(schedule, now)
	if err != nil || !strings.HasPrefix(strings.ToLower(a.Schedule), "cron") {
		return nil
	}

	const count = 5
	for at := calendar.Next(now); !at.IsZero() && len(times) < count; at = calendar.Next(at) {
		times = append(times, at)
	}
	return times
}
