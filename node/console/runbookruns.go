package console

import (
	"cmp"
	"context"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/runbooks"
	"fleet/node/operator/windows"
)

var runbookRunRoutes = []Route{
	read("runbooks.history", listRunbookRuns),
	read("runbooks.run", showRunbookRun),
	read("runbooks.children", listChildRuns),
	action("runbooks.stop", stopRunbookRun),
	action("runbooks.resume", resumeRunbookRun),
}

const maxSummary = 200 // characters in a row of a list

// A runbookRunRow is a run in a list.
type runbookRunRow struct {
	ID, Name          string
	Version           uint32
	Status            fleet.ExecutionStatus
	Due, Ended        fleet.Instant
	StartedBy, Person fleet.OperatorName
	Parent, Event     string
	Target, Summary   string
}

func runbookRunRowOf(e fleet.ExecutionView) runbookRunRow {
	row := runbookRunRow{
		ID:        e.ExecutionId,
		Name:      e.Name,
		Version:   e.Version,
		Status:    e.Status,
		Due:       e.Due,
		Ended:     e.Ended,
		StartedBy: e.StartedBy,
		Person:    e.Person,
		Summary:   clip(runbooks.Summary(&e), maxSummary),
	}
	if e.Run != nil {
		row.Parent = e.Run.Parent
		row.Event = e.Run.Event
		row.Target = clip(e.Run.Target, maxSummary)
	}
	return row
}

type runbookHistory struct {
	Runs []runbookRunRow
	More bool // there are older ones
}

func listRunbookRuns(ctx context.Context, c *caller, req executionQuery) (runbookHistory, error) {
	runs, err := runbooks.Runs.History(ctx, c.api, req.Name, req.limit()+1)
	shown := first(runs, req.limit())
	return runbookHistory{Runs: operator.Map(shown, runbookRunRowOf), More: len(runs) > len(shown)}, err
}

type runbookRun struct {
	runbookRunRow
	Owner, StoppedBy               fleet.OperatorName
	Type, Role, Reason             string
	Parameters, Variables, Outputs map[string][]string
	Steps                          []runbookStep
	Approval                       *approvalRow
	PausedAt                       int // the number of a step, or 0
}

type runbookStep struct {
	executionStep
	Action, Runbook          string
	Attempt                  int
	Started, Ended, Deadline fleet.Instant
	Outputs                  map[string][]string
}

// showRunbookRun also shows other executions, because a window can be the parent of a run.
func showRunbookRun(ctx context.Context, c *caller, req executionID) (runbookRun, error) {
	e, err := windows.Runs.FindRun(ctx, c.api, req.ID)
	if err != nil {
		return runbookRun{}, err
	}
	if e == nil {
		return runbookRun{}, fleet.Errorf(fleet.NotFound, "no run has the ID %.40q", req.ID)
	}

	r := runbookRun{
		runbookRunRow: runbookRunRowOf(*e),
		Owner:         e.Owner,
		StoppedBy:     e.StoppedBy,
		Type:          e.Type,
		Role:          e.Role,
		Reason:        cmp.Or(runbooks.Stopping(e), e.Reason),
		Approval:      approvalRowOf(*e),
		PausedAt:      runbooks.PausedAt(e),
		Steps:         []runbookStep{},
	}
	for i := range e.Steps {
		r.Steps = append(r.Steps, runbookStepOf(e, i))
	}
	if e.Run != nil {
		r.Parameters = e.Run.Parameters
		r.Variables = e.Run.Variables
		r.Outputs = e.Run.Outputs
	}
	return r, nil
}

func runbookStepOf(e *fleet.ExecutionView, index int) runbookStep {
	s := e.Steps[index]
	step := executionStepOf(s)

	// The name omits the attempt, which the page adds.
	step.Name = runbooks.StepName(&fleet.StepView{Task: s.Task, Canaries: s.Canaries, Round: s.Round, Iteration: s.Iteration})

	// For other steps the page writes the summary, to use the browser's time zone.
	if s.Status.Final() || s.Offline != nil {
		step.Summary = runbooks.StepSummary(e, index)
	}

	return runbookStep{
		executionStep: step,
		Action:        s.Action,
		Runbook:       s.Runbook,
		Attempt:       s.Attempt,
		Started:       s.Started,
		Ended:         s.Ended,
		Deadline:      s.Deadline,
		Outputs:       s.Outputs,
	}
}

type childRunQuery struct {
	ID   string // the full ID of the parent
	Page int
}

type childRuns struct {
	Runs   []runbookRunRow
	Paging paging
}

func listChildRuns(ctx context.Context, c *caller, req childRunQuery) (childRuns, error) {
	all, err := runbooks.Children(ctx, c.api, req.ID)
	runs, page := pageOf(all, req.Page, pageSize)
	return childRuns{operator.Map(runs, runbookRunRowOf), page}, err
}

func stopRunbookRun(ctx context.Context, c *caller, req executionID) (none, error) {
	_, err := runbooks.Stop(ctx, c.api, req.ID)
	return none{}, err
}

type runbookPause struct {
	ID   string
	Step int
}

// resumeRunbookRun resumes a run that is paused at req.Step. Naming the step prevents resuming
// a later pause that the operator has not confirmed.
func resumeRunbookRun(ctx context.Context, c *caller, req runbookPause) (none, error) {
	return none{}, runbooks.ResumeAt(ctx, c.api, req.ID, req.Step)
}
