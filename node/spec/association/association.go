// Package association validates State Manager's associations, defines the list that each
// host receives, and computes when a host runs one. It reads no clock.
package association

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/window"
	"fleet/node/ssm"
)

// Limits and defaults.
const (
	Max = 500 // associations per fleet

	// RolloutTime is how long a rollout may keep starting on further hosts.
	RolloutTime = 24 * time.Hour

	// DefaultSchedule is what front ends store if the user gives none.
	DefaultSchedule = "rate(30 minutes)"

	// TaskName names the steps of a rollout.
	TaskName = "apply"

	defaultCanary = 1
	defaultShare  = "10%"
)

// Severities are the values of ComplianceSeverity, greatest first.
var Severities = []string{"CRITICAL", "HIGH", "MEDIUM", "LOW", "INFORMATIONAL", "UNSPECIFIED"}

// Parse reads and validates the stored form of an association, except for its schedule,
// which TimetableOf validates. Errors name the field.
func Parse(content []byte) (*fleet.Association, error) {
	if len(content) > document.MaxContent {
		return nil, fleet.Errorf(fleet.TooLarge, "%d bytes exceed the limit of %d", len(content), document.MaxContent)
	}
	a := new(fleet.Association)
	if err := wire.StrictJSON(content, a); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "invalid content: %v", err)
	}
	return a, Check(a)
}

func invalid(field, format string, args ...any) error {
	return window.InField(field, fleet.Errorf(fleet.Invalid, format, args...))
}

// Check validates an association, except for its schedule.
func Check(a *fleet.Association) error {
	switch {
	case len(a.Targets) == 0 && !IsTargetless(a):
		return invalid("Targets", "no hosts are selected")
	case !slices.Contains(Severities, Severity(a)):
		return invalid("ComplianceSeverity", "invalid value %.40q: expected one of %s", a.ComplianceSeverity, strings.Join(Severities, ", "))
	case a.SkipDuringFreeze && !ScheduleOf(a).Recurs():
		return invalid("SkipDuringFreeze", "it requires a rate(...) or cron(...) schedule")
	case a.Canary != nil && a.CanaryHosts != nil:
		return invalid("Canary", "specify either a number or CanaryHosts")
	}
	return cmp.Or(checkMode(a), checkContinueFrom(a), CheckInstallSchedule(a), checkHooks(a), WithoutTask(window.Check(Rollout(a))))
}

// WithoutTask strips the task name from a validation error. A rollout has only one task, so
// the name adds nothing.
func WithoutTask(err error) error {
	if field, ok := errors.AsType[*window.FieldError](err); ok && field.Field == "task "+TaskName {
		return field.Err
	}
	return err
}

// Severity returns the compliance severity of an association.
func Severity(a *fleet.Association) string { return cmp.Or(a.ComplianceSeverity, "UNSPECIFIED") }

// Rollout returns an association's rollout, expressed as a maintenance window with a single task.
func Rollout(a *fleet.Association) *fleet.Window {
	defaultLimit := defaultShare
	if FollowsSSM(a) && !Installs(a) { // without a limit, an installation would reboot all hosts at once
		defaultLimit = fleet.Unlimited
	}

	task := *TaskOf(a)
	task.Targets = nil // the window has them
	task.MaxConcurrency = cmp.Or(a.MaxConcurrency, defaultLimit)
	task.MaxErrors = cmp.Or(a.MaxErrors, defaultLimit)
	if Installs(a) || HooksOf(a).Any() {
		task.MaxErrors = cmp.Or(a.MaxErrors, "0") // as in a window's patch task
	}
	if a.Canary != nil {
		task.Canary = *a.Canary
	} else if a.CanaryHosts == nil && !FollowsSSM(a) {
		task.Canary = defaultCanary
	}

	return &fleet.Window{
		Description: a.Description,
		Duration:    RolloutTime.String(),
		Targets:     a.Targets,
		Tasks:       []fleet.WindowTask{task},
	}
}

// ID returns an association's ID in SSM's format.
func ID(name string) string { return ssm.UUID("association " + name) }
