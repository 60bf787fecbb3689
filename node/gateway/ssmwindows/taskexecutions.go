package ssmwindows

// This file describes the tasks of a maintenance window's run. fleet records a run as a flat list of
// steps, and SSM's task execution combines all steps of one task. A task can have a step for its canaries,
// the hosts that go first, and then one for the other hosts. If those do not fit in one command, they are
// split into "rounds", with a step for each.

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/runspec"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/windows"
	"fleet/node/spec/window"
)

// A taskExecution is one task of a run.
type taskExecution struct {
	run   *fleet.ExecutionView
	name  string
	task  *fleet.WindowTask // nil if the version of the window that ran is no longer stored
	steps []fleet.StepView
}

func (t *taskExecution) id() string { return window.TaskExecutionID(t.run.ExecutionId, t.name) }

func (t *taskExecution) taskType() string {
	if t.task != nil {
		return windowTaskType(t.task)
	}

	// windowRunTasks lists a task whose definition is unavailable only if it has a step.
	if t.steps[0].Runbook != "" {
		return typeAutomation
	}
	return typeRunCommand
}

// windowRunTasks returns a run and its tasks in order, including those that have yet to start.
func windowRunTasks(ctx context.Context, c *call.Call, id string) (*fleet.ExecutionView, []taskExecution, error) {
	r, err := findWindowRun(ctx, c, id)
	if err != nil {
		return nil, nil, err
	}

	all, err := plannedTasks(ctx, c, r)
	if err != nil {
		return nil, nil, err
	}

	for _, step := range r.Steps {
		i := slices.IndexFunc(all, func(t taskExecution) bool { return t.name == step.Task })
		if i < 0 {
			i = len(all)
			all = append(all, taskExecution{run: r, name: step.Task})
		}
		all[i].steps = append(all[i].steps, step)
	}

	// Once the run has ended, a task without steps will never start.
	if r.Status.Final() {
		all = slices.DeleteFunc(all, func(t taskExecution) bool { return len(t.steps) == 0 })
	}
	return r, all, nil
}

// plannedTasks returns the tasks of the window's version that a run uses, without their steps. It
// returns none if that version is no longer stored, or if the caller cannot read it.
func plannedTasks(ctx context.Context, c *call.Call, r *fleet.ExecutionView) ([]taskExecution, error) {
	// A run that has not started has version 0, but versions count from 1. The lookup then asks for
	// version 1, which the comparison below discards.
	found, err := c.API.Definitions(ctx, fleet.DescribeDefinitionsRequest{
		Type:     fleet.WindowType,
		Names:    []string{fmt.Sprintf("%s:%d", r.Name, max(r.Version, 1))},
		Contents: true,
	})
	if awserr.KindOf(err) == fleet.Denied { // the operator who started a run can read it, but not always its window
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if len(found.Definitions) != 1 {
		return nil, nil
	}
	stored := &found.Definitions[0]
	if stored.Version != r.Version || stored.Removed {
		return nil, nil
	}

	w, err := parseStoredWindow(stored)
	if err != nil {
		return nil, err
	}

	var planned []taskExecution
	for _, t := range windows.OrderedTasks(w.Window) {
		// Clients expect only the parameters that they sent, so hide a timeout that the gateway added.
		if _, note := w.describeTask(&t); note.Action.AddedTimeout {
			runspec.HideTimeout(t.Parameters)
		}
		planned = append(planned, taskExecution{run: r, name: t.Name, task: &t})
	}
	return planned, nil
}

func findWindowRunTask(ctx context.Context, c *call.Call, run, id string) (*taskExecution, error) {
	_, all, err := windowRunTasks(ctx, c, run)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all, func(t taskExecution) bool { return t.id() == id })
	if i < 0 {
		return nil, fleet.CodeErrorf(fleet.NotFound, objects.Window.Missing, "window execution %s has no task %s", run, id)
	}
	return &all[i], nil
}

// status combines the statuses of a task's steps: the canaries, then each round of the other hosts.
func (t *taskExecution) status() fleet.ExecutionStatus {
	status := fleet.ExecutionPending
	for _, step := range t.steps {
		laterRoundEnded := step.Round > 1 && step.Status.Final()
		noWorse := step.Status == fleet.ExecutionSuccess || status == fleet.ExecutionFailed
		switch {
		case step.Canaries && step.Status == fleet.ExecutionSuccess:
			status = fleet.ExecutionInProgress // another step follows
		case laterRoundEnded && noWorse:
			// The worse status of an earlier round stays.
		default:
			status = step.Status
		}
	}
	return status
}

// summary joins the summaries of a task's steps, as in "canaries: A; others: B; round 2: C".
func (t *taskExecution) summary() string {
	summary := ""
	for _, step := range t.steps {
		if step.Round > 1 {
			summary += fmt.Sprintf("; round %d: ", step.Round)
		} else if summary != "" {
			// Only the canaries can precede the first round, so the text so far is theirs.
			summary = "canaries: " + summary + "; others: "
		}
		summary += windows.StepSummary(&step)
	}
	return summary
}

func (t *taskExecution) describe() *model.GetMaintenanceWindowExecutionTaskResult {
	status := t.status()
	d := &model.GetMaintenanceWindowExecutionTaskResult{
		WindowExecutionId: t.run.ExecutionId,
		TaskExecutionId:   t.id(),
		Type:              t.taskType(),
		Status:            ssmStatus(status),
		StatusDetails:     statusDetails(status, t.summary()),
	}
	for _, step := range t.steps {
		d.StartTime = cmp.Or(d.StartTime, shapes.TimeOf(step.Started))
	}

	if t.task != nil {
		reference, parameters := runspec.CommandOf(t.task)
		d.TaskArn, _ = fleet.CutSelector(reference)
		d.Priority = t.task.Priority
		d.MaxConcurrency = t.task.MaxConcurrency
		d.MaxErrors = t.task.MaxErrors
		d.TaskParameters = []taskParameters{legacyParameters(parameters)}
	}
	return d
}

func getWindowRunTask(
	ctx context.Context, c *call.Call, req *model.GetMaintenanceWindowExecutionTaskRequest,
) (*model.GetMaintenanceWindowExecutionTaskResult, error) {
	t, err := findWindowRunTask(ctx, c, req.WindowExecutionId, req.TaskId)
	if err != nil {
		return nil, err
	}
	return t.describe(), nil
}

func describeWindowRunTasks(
	ctx context.Context, c *call.Call, req *model.DescribeMaintenanceWindowExecutionTasksRequest,
) (*model.DescribeMaintenanceWindowExecutionTasksResult, error) {
	type identity = model.MaintenanceWindowExecutionTaskIdentity
	_, tasks, err := windowRunTasks(ctx, c, req.WindowExecutionId)
	if err != nil {
		return nil, err
	}

	var all []identity
	order := map[string]string{} // pages are sorted by a text key, so this has each task's position, padded with zeros
	for i, t := range tasks {
		order[t.id()] = fmt.Sprintf("%03d", i)
		listed := shapes.Convert[identity](t.describe())
		listed.TaskType = t.taskType()
		all = append(all, listed)
	}

	filters := listing.Filters[identity]{"STATUS": func(t *identity) []string { return []string{t.Status} }}
	sortKey := func(t *identity) string { return order[t.TaskExecutionId] }
	all, next, err := listing.FilteredPage(c, all, filters, req.Filters, awsjson.Validation, sortKey)
	return &model.DescribeMaintenanceWindowExecutionTasksResult{WindowExecutionTaskIdentities: all, NextToken: next}, err
}
