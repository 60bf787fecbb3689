package ssmautomation

// This file describes and lists SSM's automation executions. In fleet, each is the run of a runbook.
// A run can have a parent that started it: the run of another runbook, or of a maintenance window.
// Only the first kind is an automation execution, so only that is reported as a parent.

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
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/tagkey"
	"fleet/node/ssm"
)

const (
	badFilterValue  = "InvalidFilterValue"
	automationLocal = "Local" // the only AutomationType

	// roleApprovalStep is the Step of an approval that a run needs before its first step, to use a role.
	roleApprovalStep = 0
)

// automationStatuses has the statuses that SSM does not spell as fleet does.
var automationStatuses = map[fleet.ExecutionStatus]fleet.ExecutionStatus{
	fleet.ExecutionIncomplete: fleet.ExecutionFailed,
	fleet.ExecutionSkipped:    fleet.ExecutionCancelled,
	fleet.ExecutionMissed:     fleet.ExecutionCutOff,
}

func automationStatus(r *fleet.ExecutionView) string {
	switch {
	case !r.Status.Final() && r.StoppedBy != "":
		return "Cancelling"
	case r.Approval != nil && r.Approval.Waiting && r.Approval.Step == roleApprovalStep:
		return "PendingApproval"
	}
	status := r.LenientStatus()
	return string(cmp.Or(automationStatuses[status], status))
}

// failureMessage returns the reason of a run or step that has ended without success.
func failureMessage(status fleet.ExecutionStatus, reason string) string {
	if !status.Final() || status == fleet.ExecutionSuccess {
		return ""
	}
	return reason
}

// RunOf returns the details that only a runbook's run has, or empty ones.
func RunOf(r *fleet.ExecutionView) fleet.RunView {
	return shapes.ValueOr(r.Run, fleet.RunView{})
}

// StartTime returns when a run started or, until then, when it was due.
func StartTime(r *fleet.ExecutionView) ssm.Time {
	return shapes.TimeOf(cmp.Or(r.Started, r.Due))
}

// currentStep returns the innermost step that has not ended, or an empty one.
func currentStep(r *fleet.ExecutionView) fleet.StepView {
	for _, s := range slices.Backward(r.Steps) {
		if !s.Status.Final() {
			return s
		}
	}
	return fleet.StepView{}
}

// describeAutomation describes a run without its steps. nested is true if its parent is the run
// of a runbook, and not of a window.
func describeAutomation(r *fleet.ExecutionView, nested bool) *model.AutomationExecution {
	run := RunOf(r)

	// The run's input has SSM's field names, so Convert copies its parameters, targets and rate control.
	d := new(shapes.Convert[model.AutomationExecution](run.Input))
	d.AutomationExecutionId = r.ExecutionId
	d.DocumentName = r.Name
	d.Mode = automationAuto
	d.Target = run.Target
	d.Targets = mapTargetKeys(d.Targets, tagkey.Tag)
	d.Parameters = mergeValues(d.Parameters, run.Parameters)

	step := currentStep(r)
	d.AutomationExecutionStatus = automationStatus(r)
	d.FailureMessage = failureMessage(r.LenientStatus(), r.Reason)
	d.ExecutionStartTime = StartTime(r)
	d.ExecutionEndTime = shapes.TimeOf(r.Ended)
	d.CurrentStepName = step.Task
	d.CurrentAction = step.Action
	d.Outputs = mergeValues(run.Outputs)
	d.Variables = run.Variables

	if r.Version > 0 {
		d.DocumentVersion = objects.VersionText(r.Version)
	}
	if by := cmp.Or(r.StartedBy, r.Owner); by != "" {
		d.ExecutedBy = shapes.OperatorARN(by)
	}
	if nested {
		d.ParentAutomationExecutionId = run.Parent
	}
	return d
}

// mergeValues returns the union of some maps, in which later ones win. Nothing in it is nil.
func mergeValues(all ...map[string][]string) map[string][]string {
	merged := map[string][]string{}
	for _, values := range all {
		for name, list := range values {
			merged[name] = append([]string{}, list...)
		}
	}
	return merged
}

func getAutomation(
	ctx context.Context, c *call.Call, req *model.GetAutomationExecutionRequest,
) (*model.GetAutomationExecutionResult, error) {
	r, err := findAutomation(ctx, c, req.AutomationExecutionId)
	if err != nil {
		return nil, err
	}

	nested, err := hasRunbookParent(ctx, c, r)
	if err != nil {
		return nil, err
	}

	d := describeAutomation(r, nested)
	d.StepExecutions, err = automationSteps(ctx, c, r)
	if err != nil {
		return nil, err
	}
	addCommandOutputs(ctx, c, r, d.StepExecutions)

	// Under rate control, the first step starts a child run for each target. automationSteps returns
	// the children that have started as steps, each named after its target.
	if isRateControlled(r) && len(r.Steps) > 0 {
		d.ResolvedTargets = &model.ResolvedTargets{
			ParameterValues: operator.Map(d.StepExecutions, func(s model.StepExecution) string { return s.StepName }),
			Truncated:       len(d.StepExecutions) < childCount(&r.Steps[0]),
		}
	}
	return &model.GetAutomationExecutionResult{AutomationExecution: d}, nil
}

// hasRunbookParent reports whether r was started by the run of another runbook that is still stored.
func hasRunbookParent(ctx context.Context, c *call.Call, r *fleet.ExecutionView) (bool, error) {
	id := RunOf(r).Parent
	if id == "" {
		return false, nil
	}
	parent, err := runbooks.Find(ctx, c.API, id)
	if err != nil && awserr.KindOf(err) != fleet.NotFound { // Find does not find the run of a window
		return false, err
	}
	return parent != nil, nil
}

// filterAutomations applies the filters of executions or of steps.
func filterAutomations[T any](all []T, filters []ssm.Target, fields listing.Filters[T], started func(*T) ssm.Time) ([]T, error) {
	err := checkStatusFilters(filters)
	if err != nil {
		return nil, err
	}

	for _, f := range filters {
		if f.Key == "StartTimeBefore" || f.Key == "StartTimeAfter" {
			all, err = filterByStartTime(all, f, started)
		} else {
			all, err = fields.Keep(all, f.Key, f.Values, ssm.InvalidFilterKey)
		}
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// filterByStartTime removes the items that do not match a StartTimeBefore or StartTimeAfter filter.
func filterByStartTime[T any](all []T, f ssm.Target, started func(*T) ssm.Time) ([]T, error) {
	if len(f.Values) != 1 {
		return nil, awsjson.Errorf(badFilterValue, "the filter %s takes one value", f.Key)
	}
	bound, err := listing.ParseFilterTime(f.Key, f.Values[0], badFilterValue)
	if err != nil {
		return nil, err
	}

	all = slices.DeleteFunc(all, func(item T) (remove bool) {
		at := started(&item)
		if at == 0 { // not started, so neither filter matches
			return true
		}
		startedBefore := time.Unix(0, at.Nanos()).Before(bound)
		if f.Key == "StartTimeAfter" {
			return startedBefore
		}
		return !startedBefore
	})
	return all, nil
}

// checkStatusFilters rejects a misspelled status, which would silently match nothing.
func checkStatusFilters(filters []ssm.Target) error {
	known := model.SSM().Shapes["AutomationExecutionStatus"].Enum
	for _, f := range filters {
		if !strings.HasSuffix(f.Key, "Status") {
			continue
		}
		for _, value := range f.Values {
			if !slices.Contains(known, value) {
				return awsjson.Errorf(badFilterValue,
					"invalid value %q for %s: expected a status such as InProgress or Success", value, f.Key)
			}
		}
	}
	return nil
}

var automationFilters = listing.Filters[fleet.ExecutionView]{
	"DocumentNamePrefix": func(r *fleet.ExecutionView) []string { return listing.PrefixesOf(r.Name) },
	"ExecutionStatus":    func(r *fleet.ExecutionView) []string { return []string{automationStatus(r)} },
	"ExecutionId":        func(r *fleet.ExecutionView) []string { return []string{r.ExecutionId} },
	"ParentExecutionId":  func(r *fleet.ExecutionView) []string { return []string{RunOf(r).Parent} },
	"CurrentAction":      func(r *fleet.ExecutionView) []string { return []string{currentStep(r).Action} },
	"AutomationType":     func(*fleet.ExecutionView) []string { return []string{automationLocal} },
}

func describeAutomations(
	ctx context.Context, c *call.Call, req *model.DescribeAutomationExecutionsRequest,
) (*model.DescribeAutomationExecutionsResult, error) {
	const unlimited = 0
	all, err := c.API.Executions(ctx, fleet.DescribeExecutionsRequest{Type: fleet.RunbookType}, unlimited)
	if err != nil {
		return nil, err
	}

	// Collect the IDs first, because the filters can remove a run's parent.
	isAutomation := map[string]bool{}
	for i := range all {
		isAutomation[all[i].ExecutionId] = true
	}
	filters := shapes.Convert[[]ssm.Target](req.Filters) // a filter also consists of Key and Values
	all, err = filterAutomations(all, filters, automationFilters, StartTime)
	if err != nil {
		return nil, err
	}

	result := new(model.DescribeAutomationExecutionsResult)
	// Sort by request time, because a run's start time can change between pages.
	all, result.NextToken, err = listing.Page(c, all, func(r *fleet.ExecutionView) string {
		return listing.NewestFirstKey(shapes.TimeOf(r.Due), r.ExecutionId)
	})
	if err != nil {
		return nil, err
	}

	for _, r := range all {
		detailed, err := runbooks.Find(ctx, c.API, r.ExecutionId) // a list has neither inputs nor outputs
		if awserr.KindOf(err) == fleet.NotFound {
			continue
		}
		if err != nil {
			return nil, err
		}
		r.Run = detailed.Run // copy only the details, to keep the status that matched the filters

		nested := isAutomation[RunOf(&r).Parent]
		d := shapes.Convert[model.AutomationExecutionMetadata](describeAutomation(&r, nested))
		d.AutomationType = automationLocal
		result.AutomationExecutionMetadataList = append(result.AutomationExecutionMetadataList, d)
	}
	return result, nil
}
