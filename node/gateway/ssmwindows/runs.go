package ssmwindows

// This file describes the runs of maintenance windows. fleet records a run as a flat list of steps. A
// task can have several: one for its canaries, the hosts that go first, and then one for the other hosts.
// If those do not fit in one command, they are split into "rounds", with a step for each.
//
// SSM has three levels instead:
//
//	window execution  the run
//	task execution    all steps of one task (taskexecutions.go)
//	invocation        a step's command, or one of the runbook runs that a step started (invocations.go)

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/operator"
	"fleet/node/operator/windows"
	"fleet/node/spec/window"
)

const maxStatusDetails = 250

func runOperations() []call.Operation {
	return []call.Operation{
		{
			Name: "DescribeMaintenanceWindowExecutions", Serve: call.Handle(describeWindowRuns),
			Note: "A run with offline hosts is `FAILED`, a missed one `TIMED_OUT`, and a paused, frozen or empty one `SKIPPED_OVERLAPPING`." +
				" " +
				"`StatusDetails` has fleet's status and reason, which can be [`Incomplete`](window.md#run-statuses) for a `SUCCESS`.",
		},
		{Name: "GetMaintenanceWindowExecution", Serve: call.Handle(getWindowRun)},
		{Name: "CancelMaintenanceWindowExecution", Serve: call.Handle(cancelWindowRun)},
		{
			Name: "DescribeMaintenanceWindowExecutionTasks", Serve: call.Handle(describeWindowRunTasks),
			Note: "Tasks and the invocations of commands have no `EndTime`.",
		},
		{Name: "GetMaintenanceWindowExecutionTask", Serve: call.Handle(getWindowRunTask)},
		{
			Name: "DescribeMaintenanceWindowExecutionTaskInvocations", Serve: call.Handle(describeWindowInvocations),
			Note: "A task has one invocation for all its targets, and another if it has canaries. " +
				"`ExecutionId` is the command ID. " +
				"An `AUTOMATION` task has one for each automation execution.",
		},
		{Name: "GetMaintenanceWindowExecutionTaskInvocation", Serve: call.Handle(getWindowInvocation)},
	}
}

func ssmStatus(status fleet.ExecutionStatus) string {
	if status == fleet.ExecutionWaiting {
		status = fleet.ExecutionInProgress
	}
	return window.SSMStatuses[status]
}

// statusDetails gives fleet's status, which is more exact than SSM's, and a summary.
func statusDetails(status fleet.ExecutionStatus, summary string) string {
	text := strings.TrimSuffix(string(status)+": "+summary, ": ")
	if len(text) > maxStatusDetails {
		const ellipsis = "..."
		start := text[:maxStatusDetails-len(ellipsis)]
		return strings.ToValidUTF8(start, "") + ellipsis // the cut may have split a character
	}
	return text
}

func describeWindowRun(r fleet.ExecutionView) model.MaintenanceWindowExecution {
	d := model.MaintenanceWindowExecution{
		WindowId:          window.ID(r.Name),
		WindowExecutionId: r.ExecutionId,
		StartTime:         shapes.TimeOf(cmp.Or(r.Started, r.Due)),
		EndTime:           shapes.TimeOf(r.Ended),
		Status:            ssmStatus(r.LenientStatus()),
		StatusDetails:     statusDetails(r.Status, windows.Summary(&r)),
	}
	if r.StoppedBy != "" && !r.Status.Final() {
		d.Status = "CANCELLING"
	}
	return d
}

func describeWindowRuns(
	ctx context.Context, c *call.Call, req *model.DescribeMaintenanceWindowExecutionsRequest,
) (*model.DescribeMaintenanceWindowExecutionsResult, error) {
	after, before, err := timeRange(req.Filters, "Executed")
	if err != nil {
		return nil, err
	}

	// For a deleted window, name is empty and the runs of all windows are searched.
	name, err := objects.NameOf(ctx, c, objects.Window, req.WindowId)
	if err != nil && awserr.KindOf(err) != fleet.NotFound {
		return nil, err
	}
	const unlimited = 0
	runs, err := c.API.Executions(ctx, fleet.DescribeExecutionsRequest{Type: fleet.WindowType, Name: name}, unlimited)
	if err != nil {
		return nil, err
	}

	all := operator.Map(runs, describeWindowRun)
	all = slices.DeleteFunc(all, func(d model.MaintenanceWindowExecution) bool {
		start := time.Unix(0, d.StartTime.Nanos())
		tooEarly := !after.IsZero() && start.Before(after)
		tooLate := !before.IsZero() && !start.Before(before)
		return d.WindowId != req.WindowId || tooEarly || tooLate
	})
	sortKey := func(d *model.MaintenanceWindowExecution) string {
		return listing.NewestFirstKey(d.StartTime, d.WindowExecutionId)
	}
	all, next, err := listing.Page(c, all, sortKey)
	return &model.DescribeMaintenanceWindowExecutionsResult{WindowExecutions: all, NextToken: next}, err
}

func findWindowRun(ctx context.Context, c *call.Call, id string) (*fleet.ExecutionView, error) {
	const limit = 1
	found, err := c.API.Executions(ctx, fleet.DescribeExecutionsRequest{Type: fleet.WindowType, ExecutionId: id}, limit)
	if len(found) == 1 {
		return &found[0], nil
	}

	// An empty result and the server's "not found" both become SSM's error.
	if err == nil || awserr.KindOf(err) == fleet.NotFound {
		err = fleet.CodeErrorf(fleet.NotFound, objects.Window.Missing, "window execution %s does not exist", id)
	}
	return nil, err
}

func getWindowRun(
	ctx context.Context, c *call.Call, req *model.GetMaintenanceWindowExecutionRequest,
) (*model.GetMaintenanceWindowExecutionResult, error) {
	r, tasks, err := windowRunTasks(ctx, c, req.WindowExecutionId)
	if err != nil {
		return nil, err
	}
	result := shapes.Convert[*model.GetMaintenanceWindowExecutionResult](describeWindowRun(*r))
	result.TaskIds = operator.Map(tasks, func(t taskExecution) string { return t.id() })
	return result, nil
}

func cancelWindowRun(
	ctx context.Context, c *call.Call, req *model.CancelMaintenanceWindowExecutionRequest,
) (*model.CancelMaintenanceWindowExecutionResult, error) {
	r, err := findWindowRun(ctx, c, req.WindowExecutionId)
	if err != nil {
		return nil, windowError(err)
	}

	if !r.Status.Final() && r.StoppedBy == "" {
		stop := fleet.SignalExecutionRequest{Action: fleet.SignalStop, ExecutionId: r.ExecutionId}
		if _, err := c.API.SignalExecution(ctx, stop); err != nil {
			return nil, windowError(err)
		}
	}
	return &model.CancelMaintenanceWindowExecutionResult{WindowExecutionId: req.WindowExecutionId}, nil
}
