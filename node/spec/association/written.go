package association

import (
	"encoding/json"
	"strings"

	"fleet/node/fleet"
)

// Normalize fills in an association's default schedule and mode, and canonicalizes their spelling and
// that of its severity. An installation of patches has no default schedule.
func Normalize(a *fleet.Association) {
	a.Schedule = strings.TrimSpace(a.Schedule)
	if a.Schedule == "" && !Installs(a) {
		a.Schedule = DefaultSchedule
	}
	if word := strings.ToLower(a.Schedule); word == fleet.ScheduleBoot || word == fleet.ScheduleOnce {
		a.Schedule = word
	}
	a.ComplianceSeverity = strings.ToUpper(strings.TrimSpace(a.ComplianceSeverity))

	a.Mode = strings.ToLower(strings.TrimSpace(a.Mode))
	if a.Mode == "" && a.Runbook != "" {
		a.Mode = fleet.ModeSSM
	}
}

// Encode returns the stored form of an association.
func Encode(a *fleet.Association) ([]byte, error) { return json.Marshal(a) }

// TaskOf returns the fields that an association shares with a task, without any defaults.
func TaskOf(a *fleet.Association) *fleet.WindowTask {
	return &fleet.WindowTask{
		Name:            TaskName,
		Script:          a.Script,
		Document:        a.Document,
		Patch:           a.Patch,
		Runbook:         a.Runbook,
		TargetParameter: a.TargetParameter,
		Parameters:      a.Parameters,
		Pinned:          a.Pinned,
		FollowDocuments: a.FollowDocuments,
		Baseline:        a.Baseline,
		RunAs:           a.RunAs,
		Targets:         a.Targets,
		CanaryHosts:     a.CanaryHosts,
		MaxConcurrency:  a.MaxConcurrency,
		MaxErrors:       a.MaxErrors,
	}
}

// SetTask sets the fields that an association shares with a task. The number of canaries
// keeps its default unless canary is set.
func SetTask(a *fleet.Association, t *fleet.WindowTask, canary bool) {
	a.Script = t.Script
	a.Document = t.Document
	a.Patch = t.Patch
	a.Runbook = t.Runbook
	a.TargetParameter = t.TargetParameter
	a.Parameters = t.Parameters
	a.FollowDocuments = t.FollowDocuments
	a.Baseline = t.Baseline
	a.RunAs = t.RunAs

	a.Targets = t.Targets
	a.CanaryHosts = t.CanaryHosts
	a.MaxConcurrency = t.MaxConcurrency
	a.MaxErrors = t.MaxErrors
	if canary {
		a.Canary = new(t.Canary)
	}
}
