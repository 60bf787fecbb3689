package ssmwindows

// This file describes the invocations of a task in a maintenance window's run. fleet records the task as
// steps. A step that sent a command is one invocation. A step that started runbook runs has one for each.

import (
	"context"
	"fmt"

	"fleet/node/fleet"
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

type windowInvocation = model.MaintenanceWindowExecutionTaskInvocationIdentity

func windowInvocations(ctx context.Context, c *call.Call, t *taskExecution) (all []windowInvocation, _ error) {
	for _, step := range t.steps {
		if step.Runbook != "" {
			runs, err := runbookInvocations(ctx, c, t, step)
			if err != nil {
				return nil, err
			}
			all = append(all, runs...)
		} else if step.CommandId != "" {
			const noHost = "" // a command is one invocation for all its hosts
			d := t.invocation(string(step.CommandId), step.Status, windows.StepSummary(&step), noHost)
			d.StartTime = shapes.TimeOf(step.Started)
			all = append(all, d)
		}
	}
	return all, nil
}

// invocation describes a command, or the run of a runbook for a host.
func (t *taskExecution) invocation(id string, status fleet.ExecutionStatus, summary, host string) windowInvocation {
	d := windowInvocation{
		WindowExecutionId: t.run.ExecutionId,
		TaskExecutionId:   t.id(),
		InvocationId:      id,
		ExecutionId:       id,
		TaskType:          t.taskType(),
		Status:            ssmStatus(status),
		StatusDetails:     statusDetails(status, summary),
	}
	if t.task == nil { // the task's definition is unavailable
		return d
	}

	reference, parameters := runspec.CommandOf(t.task)
	if t.task.TargetParameter != "" {
		parameters[t.task.TargetParameter] = []string{host}
	}
	name, _ := fleet.CutSelector(reference)
	d.Parameters = shapes.Encode(map[string]any{"documentName": name, "parameters": parameters})

	// An invocation has only one WindowTargetId, so set it only if the task uses exactly one registered target.
	if targets := t.task.Targets; len(targets) == 1 && window.IsReference(&targets[0]) {
		d.WindowTargetId = window.TargetID(t.run.Name, targets[0].Name)
	}
	return d
}

// invocationSortKey orders invocations by their start. Keys sort as text, so the time is padded with zeros.
func invocationSortKey(i *windowInvocation) string {
	return fmt.Sprintf("%019d%s", i.StartTime.Nanos(), i.InvocationId)
}

func describeWindowInvocations(
	ctx context.Context, c *call.Call, req *model.DescribeMaintenanceWindowExecutionTaskInvocationsRequest,
) (*model.DescribeMaintenanceWindowExecutionTaskInvocationsResult, error) {
	t, err := findWindowRunTask(ctx, c, req.WindowExecutionId, req.TaskId)
	if err != nil {
		return nil, err
	}
	all, err := windowInvocations(ctx, c, t)
	if err != nil {
		return nil, err
	}

	filters := listing.Filters[windowInvocation]{"STATUS": func(i *windowInvocation) []string { return []string{i.Status} }}
	page, next, err := listing.FilteredPage(c, all, filters, req.Filters, awsjson.Validation, invocationSortKey)
	return &model.DescribeMaintenanceWindowExecutionTaskInvocationsResult{
		WindowExecutionTaskInvocationIdentities: page,
		NextToken:                               next,
	}, err
}

func getWindowInvocation(
	ctx context.Context, c *call.Call, req *model.GetMaintenanceWindowExecutionTaskInvocationRequest,
) (*model.GetMaintenanceWindowExecutionTaskInvocationResult, error) {
	t, err := findWindowRunTask(ctx, c, req.WindowExecutionId, req.TaskId)
	if err != nil {
		return nil, err
	}
	all, err := windowInvocations(ctx, c, t)
	if err != nil {
		return nil, err
	}
	for _, d := range all {
		if d.InvocationId == req.InvocationId {
			return shapes.Convert[*model.GetMaintenanceWindowExecutionTaskInvocationResult](d), nil
		}
	}
	return nil, fleet.CodeErrorf(fleet.NotFound, objects.Window.Missing,
		"task execution %s has no invocation %s", req.TaskId, req.InvocationId)
}
