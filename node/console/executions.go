package console

// Types and helpers shared by the routes for windows, associations and runbooks.

import (
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/windows"
	"fleet/node/spec/nodeset"
)

const (
	maxDefinitions = 1000 // in a list
	maxExecutions  = 200
)

type definitionName struct{ Name string }

type executionID struct{ ID string }

type definitionPause struct {
	Name   string
	Paused bool
}

// A definitionVersion is the version that the operator saw.
type definitionVersion struct {
	Name    string
	Version uint32
}

func (d definitionVersion) require(newest uint32) error {
	if d.Version == newest {
		return nil
	}
	return fleet.Errorf(fleet.Conflict, "%s has changed: its latest version is %d, not %d", d.Name, newest, d.Version).
		WithHint("review the change, then try again")
}

type executionQuery struct {
	Name  string
	Limit int
}

func (q executionQuery) limit() int { return max(1, min(q.Limit, maxExecutions)) }

// An executionRow is a run of a window, or a rollout of an association.
type executionRow struct {
	ID                   string
	Version              uint32
	Due                  fleet.Instant
	Status               fleet.ExecutionStatus
	StartedBy, StoppedBy string
	Person               string
	Activated            bool
	Summary              string
	Failed, Offline      string // node sets of at most fleet.MaxListedHosts
	Steps                []executionStep
}

type executionStep struct {
	Name, Summary string
	Status        fleet.ExecutionStatus
	Command       fleet.CommandID
	Runs          int    // number of runbook runs that the step starts
	Child         string // the first of those runs
}

func executionStepOf(s fleet.StepView) executionStep {
	step := executionStep{
		Name:    windows.StepName(&s),
		Summary: windows.StepSummary(&s),
		Status:  s.Status,
		Command: s.CommandId,
		Child:   s.Child,
	}
	if s.CommandHidden { // do not link to a command that the caller cannot read
		step.Command = ""
	}
	if s.Child != "" {
		n := s.Hosts
		step.Runs = n.Succeeded + n.Failed + n.Offline + n.NotStarted + n.Partial + n.Running
	}
	return step
}

type executionList struct {
	Runs []executionRow
	More bool // there are older ones
}

func executionListOf(runs []fleet.ExecutionView, limit int) executionList {
	return executionList{
		Runs: operator.Map(first(runs, limit), executionRowOf),
		More: len(runs) > limit,
	}
}

func executionRowOf(r fleet.ExecutionView) executionRow {
	return executionRow{
		ID:        r.ExecutionId,
		Version:   r.Version,
		Due:       r.Due,
		Status:    r.Status,
		Activated: r.Activated,
		StartedBy: string(r.StartedBy),
		StoppedBy: string(r.StoppedBy),
		Person:    string(r.Person),
		Summary:   windows.Summary(&r),
		Failed:    nodeset.Fold(r.Failed),
		Offline:   nodeset.Fold(r.Offline),
		Steps:     operator.Map(r.Steps, executionStepOf),
	}
}

// briefExecution leaves out the lists of hosts and steps.
func briefExecution(r *fleet.ExecutionView) *fleet.ExecutionView {
	if r == nil {
		return nil
	}
	brief := *r
	brief.Failed = nil
	brief.Offline = nil
	brief.NotStarted = nil
	brief.Partial = nil
	brief.Steps = nil
	return &brief
}
