package ssmautomation

// This file converts a run's steps to SSM step executions. A step execution covers all
// attempts of a step, and exists before the step starts. Under rate control, each child run is
// reported as a step execution.

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strconv"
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
	"fleet/node/operator/approvals"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/runbook"
	"fleet/node/ssm"
)

// isRateControlled reports whether a run has targets. Its first step then starts a child run for each.
func isRateControlled(r *fleet.ExecutionView) bool {
	in := RunOf(r).Input
	return in != nil && in.RateControlled()
}

// childCount returns the number of runs that a step starts, if nothing stops it.
func childCount(s *fleet.StepView) int {
	return s.Hosts.Succeeded + s.Hosts.Failed + s.Hosts.Offline + s.Hosts.NotStarted + s.Hosts.Running
}

// ChildRuns returns the runs that a step has started and that the caller can read, in order.
// step counts from 0.
func ChildRuns(ctx context.Context, c *call.Call, r *fleet.ExecutionView, step int) (ofStep []fleet.ExecutionView, _ error) {
	all, err := runbooks.Children(ctx, c.API, r.ExecutionId)
	if err != nil {
		return nil, err
	}
	byID := map[string]fleet.ExecutionView{}
	for _, child := range all {
		byID[child.ExecutionId] = child
	}

	// all has the children of every step. A child's ID is derived from its step and its position, so try
	// each position that this step can have used.
	for n := range max(len(all), childCount(&r.Steps[step])) {
		if child, started := byID[fleet.ChildID(r.ExecutionId, step, n)]; started {
			ofStep = append(ofStep, child)
		}
	}
	return ofStep, nil
}

// childSteps describes each child of a rate-controlled run as a step.
func childSteps(ctx context.Context, c *call.Call, r *fleet.ExecutionView) ([]model.StepExecution, error) {
	steps := []model.StepExecution{}
	if len(r.Steps) == 0 {
		return steps, nil
	}

	children, err := ChildRuns(ctx, c, r, 0)
	if err != nil {
		return nil, err
	}
	for _, child := range children {
		steps = append(steps, model.StepExecution{
			StepExecutionId:    child.ExecutionId,
			StepName:           RunOf(&child).Target,
			Action:             runbook.ActionRunbook,
			StepStatus:         automationStatus(&child),
			ExecutionStartTime: StartTime(&child),
			ExecutionEndTime:   shapes.TimeOf(child.Ended),
			FailureMessage:     failureMessage(child.LenientStatus(), child.Reason),
		})
	}
	return steps, nil
}

// automationSteps returns the steps of a run in the order of their start, and then those that have not started.
func automationSteps(ctx context.Context, c *call.Call, r *fleet.ExecutionView) ([]model.StepExecution, error) {
	if isRateControlled(r) {
		return childSteps(ctx, c, r)
	}

	rb, err := runbookOfRun(ctx, c, r)
	if err != nil {
		return nil, err
	}
	return describeAutomationSteps(r, rb), nil
}

// runbookOfRun returns the version of the runbook that a run uses, or an empty runbook if that is not
// available. The operator who started a run can read the run, but not always its runbook.
func runbookOfRun(ctx context.Context, c *call.Call, r *fleet.ExecutionView) (*runbook.Runbook, error) {
	version, rb, err := runbooks.Content(ctx, c.API, r.Name+":"+objects.VersionText(r.Version))
	if err != nil {
		switch awserr.KindOf(err) {
		case fleet.NotFound, fleet.Denied, fleet.Invalid:
			return new(runbook.Runbook), nil
		default:
			return nil, err
		}
	}

	// A version that is newer than the run belongs to a re-created runbook that reused the number.
	if version.Modified > r.Due {
		return new(runbook.Runbook), nil
	}
	return rb, nil
}

// A stepList collects the step executions of a run. A step has several if it runs again, as in a loop.
type stepList struct {
	runID   string
	runbook *runbook.Runbook
	all     []model.StepExecution
	latest  map[string]int // by step name, the index in all of its last execution
	times   map[string]int // by step name, the number of its executions
}

func (l *stepList) has(name string) bool { return l.times[name] > 0 }

// last returns the last execution of a step that the list has. It is valid until the next add.
func (l *stepList) last(name string) *model.StepExecution { return &l.all[l.latest[name]] }

// add appends a pending execution of a step.
func (l *stepList) add(name, action string) {
	d := model.StepExecution{
		StepExecutionId: fleet.DerivedID(l.runID, name, strconv.Itoa(l.times[name])),
		StepName:        name,
		Action:          action,
		StepStatus:      string(fleet.ExecutionPending),
		Outputs:         map[string][]string{},
	}
	if s := l.runbook.Step(name); s != nil {
		describeStepSettings(&d, s)
		if s.Loop != nil && l.has(s.Loop.Name) {
			d.ParentStepDetails = &model.ParentStepDetails{
				StepExecutionId: l.last(s.Loop.Name).StepExecutionId,
				StepName:        s.Loop.Name,
				Action:          s.Loop.Action,
			}
		}
	}

	l.latest[name] = len(l.all)
	l.all = append(l.all, d)
	l.times[name]++
}

// describeAutomationSteps describes the steps of a run. rb is empty if it is not available.
func describeAutomationSteps(r *fleet.ExecutionView, rb *runbook.Runbook) []model.StepExecution {
	list := &stepList{
		runID:   r.ExecutionId,
		runbook: rb,
		all:     []model.StepExecution{},
		latest:  map[string]int{},
		times:   map[string]int{},
	}

	for i, s := range r.Steps {
		// A retry updates the execution of the first attempt.
		if s.Attempt <= 1 || !list.has(s.Task) {
			list.add(s.Task, s.Action)
		}
		d := list.last(s.Task)
		d.StepStatus = string(cmp.Or(automationStatuses[s.Status], s.Status))
		d.FailureMessage = failureMessage(s.Status, s.Reason)
		d.ExecutionStartTime = cmp.Or(d.ExecutionStartTime, shapes.TimeOf(s.Started))
		d.ExecutionEndTime = shapes.TimeOf(s.Ended)

		d.Outputs = mergeValues(s.Outputs)
		if s.CommandId != "" {
			d.Outputs["CommandId"] = []string{string(s.CommandId)}
		}
		if childCount(&s) == 1 && s.Child != "" {
			d.Outputs["ExecutionId"] = []string{s.Child}
		}
		if r.Approval != nil && r.Approval.Step == i+1 { // Approval.Step counts from 1
			describeApproval(d, r.Approval)
		}
	}

	for _, s := range rb.Steps {
		if !list.has(s.Name) {
			list.add(s.Name, s.Action)
		}
	}
	return list.all
}

func describeStepSettings(d *model.StepExecution, s *runbook.Step) {
	d.MaxAttempts = new(s.MaxAttempts)
	d.IsCritical = new(s.Critical)
	d.IsEnd = new(s.Ends)

	d.OnFailure = "Abort"
	if s.OnFailure != nil {
		d.OnFailure = "step:" + s.OnFailure.Name
	} else if s.Continue {
		d.OnFailure = "Continue"
	}

	if s.Next != nil && !s.Ends && s.Action != runbook.ActionBranch {
		d.NextStep = s.Next.Name
	}
	if s.Timeout > 0 {
		d.TimeoutSeconds = new(int64(s.Timeout / time.Second))
	}
}

// describeApproval shows what an aws:approve step asks for, and its answers. As in SSM, inputs are in JSON.
func describeApproval(d *model.StepExecution, a *fleet.ApprovalView) {
	d.Inputs = map[string]string{
		"Approvers":            shapes.Encode(a.Approvers.From),
		"MinRequiredApprovals": shapes.Encode(a.Approvers.Required),
	}
	if a.Message != "" {
		d.Inputs["Message"] = shapes.Encode(a.Message)
	}

	// The subject describes what would run, and an approver signs its digest. Compute the digest here, so
	// that a compromised server cannot pair one subject with the digest of another.
	if a.Subject != "" {
		d.Outputs["ApprovalSubject"] = []string{a.Subject}
		d.Outputs["ApprovalDigest"] = []string{fleet.Sum([]byte(a.Subject)).String()}
	}

	decisions := []string{}
	rejected := false
	for _, answer := range a.Answers {
		decision := "Approved"
		if !answer.Approved {
			decision = "Rejected"
			rejected = true
		}
		if answer.Lapsed == "" { // Lapsed is the reason that an approval no longer counts
			decisions = append(decisions, shapes.Encode(map[string]string{
				"Approver": shapes.OperatorARN(answer.Person),
				"Decision": decision,
				"Comment":  answer.Comment,
			}))
		}
	}
	d.Outputs["ApproverDecisions"] = decisions

	switch {
	case a.Waiting && !rejected:
		d.Outputs["ApprovalStatus"] = []string{"Waiting"}
		missing := operator.Count(approvals.Missing(a), "approval")
		d.Response = strings.TrimSuffix(fmt.Sprintf("waiting for %s; %s", missing, a.Obstacle), "; ")
	case d.StepStatus == string(fleet.ExecutionSuccess):
		d.Outputs["ApprovalStatus"] = []string{"Approved"}
	case rejected:
		d.Outputs["ApprovalStatus"] = []string{"Rejected"}
	}
}

var automationStepFilters = listing.Filters[model.StepExecution]{
	"StepExecutionStatus": func(s *model.StepExecution) []string { return []string{s.StepStatus} },
	"StepExecutionId":     func(s *model.StepExecution) []string { return []string{s.StepExecutionId} },
	"StepName":            func(s *model.StepExecution) []string { return []string{s.StepName} },
	"Action":              func(s *model.StepExecution) []string { return []string{s.Action} },
	"ParentStepExecutionId": func(s *model.StepExecution) []string {
		return []string{shapes.ValueOr(s.ParentStepDetails, model.ParentStepDetails{}).StepExecutionId}
	},
}

func describeStepExecutions(
	ctx context.Context, c *call.Call, req *model.DescribeAutomationStepExecutionsRequest,
) (*model.DescribeAutomationStepExecutionsResult, error) {
	r, err := findAutomation(ctx, c, req.AutomationExecutionId)
	if err != nil {
		return nil, err
	}
	all, err := automationSteps(ctx, c, r)
	if err != nil {
		return nil, err
	}

	// listing.Page sorts by a text key, so give each step its position, padded with zeros.
	order := map[string]string{}
	for i, s := range all {
		position := i
		if shapes.ValueOr(req.ReverseOrder, false) {
			position = math.MaxInt32 - i
		}
		order[s.StepExecutionId] = fmt.Sprintf("%010d", position)
	}

	started := func(s *model.StepExecution) ssm.Time { return s.ExecutionStartTime }
	all, err = filterAutomations(all, shapes.Convert[[]ssm.Target](req.Filters), automationStepFilters, started)
	if err != nil {
		return nil, err
	}
	all, next, err := listing.Page(c, all, func(s *model.StepExecution) string { return order[s.StepExecutionId] })
	addCommandOutputs(ctx, c, r, all)
	return &model.DescribeAutomationStepExecutionsResult{StepExecutions: all, NextToken: next}, err
}
