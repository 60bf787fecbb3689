package ssmassociations

// This file lists what SSM calls execution targets: each host's result in one rollout of an association.
//
// A rollout has steps, such as the canary hosts and then the others, and each step sends a command. The
// voters, the servers that hold the fleet's state, list the results of one command at a time. A listing
// therefore pages through each step's command in turn.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

func describeAssociationTargets(
	ctx context.Context, c *call.Call, req *model.DescribeAssociationExecutionTargetsRequest,
) (*model.DescribeAssociationExecutionTargetsResult, error) {
	rollouts, err := listRollouts(ctx, c, req.AssociationId, req.ExecutionId)
	if err != nil && awserr.CodeOf(err) != noExecution {
		return nil, err
	}
	if len(rollouts) == 0 {
		return describeHostTargets(ctx, c, req)
	}
	rollout := &rollouts[0]
	if len(rollout.Steps) > 0 && rollout.Steps[0].Runbook != "" {
		return describeRunbookTargets(ctx, c, req, rollout)
	}
	steps := slices.DeleteFunc(rollout.Steps, func(s fleet.StepView) bool { return s.CommandId == "" })

	start, err := parseTargetsToken(req.NextToken, len(steps))
	if err != nil {
		return nil, err
	}

	pager := &targetPager{req: req, rollout: rollout, steps: steps, next: start, onlyHost: hostInFilters(req.Filters)}
	return pager.readPage(ctx, c)
}

// hostInFilters returns the last host ID that a filter names, or "".
func hostInFilters(filters []model.AssociationExecutionTargetsFilter) (id string) {
	for _, f := range filters {
		if f.Key == "ResourceId" && targeting.InstanceID.MatchString(f.Value) {
			id = f.Value
		}
	}
	return id
}

// A targetsToken is a position in a listing. Clients get it as STEP:TOKEN. For example, "1:abc"
// continues the second command at the voters' token "abc", and "1:" starts that command.
type targetsToken struct {
	step       int
	withinStep string // the voters' token; empty at the start of the step
}

func (t targetsToken) String() string { return fmt.Sprintf("%d:%s", t.step, t.withinStep) }

// parseTargetsToken parses a client's NextToken, which is empty for the first page.
func parseTargetsToken(text string, stepCount int) (targetsToken, error) {
	number, withinStep, _ := strings.Cut(cmp.Or(text, "0"), ":")
	lastStep := max(stepCount-1, 0) // a rollout without commands still has a first page
	step, err := strconv.Atoi(number)
	if err != nil || step < 0 || step > lastStep {
		return targetsToken{}, awsjson.Errorf("InvalidNextToken", "the token does not belong to this execution")
	}
	return targetsToken{step: step, withinStep: withinStep}, nil
}

// A targetPager collects the results for one request.
type targetPager struct {
	req     *model.DescribeAssociationExecutionTargetsRequest
	rollout *fleet.ExecutionView
	steps   []fleet.StepView // those that have sent a command
	next    targetsToken

	// If onlyHost is set, the voters are asked only for that host. All filters still apply to their results.
	onlyHost string
}

func (p *targetPager) readPage(ctx context.Context, c *call.Call) (*model.DescribeAssociationExecutionTargetsResult, error) {
	result := new(model.DescribeAssociationExecutionTargetsResult)
	for p.next.step < len(p.steps) {
		count := len(result.AssociationExecutionTargets)

		// SSM allows a short page, so stop where the voters' page ended, unless the filters have left
		// nothing to return. At the end of a step, fill the page from the next one.
		midStepWithResults := p.next.withinStep != "" && count > 0
		if count == c.PageSize() || midStepWithResults {
			result.NextToken = p.next.String()
			break
		}

		found, err := p.advance(ctx, c, c.PageSize()-count)
		if err != nil {
			return nil, err
		}
		result.AssociationExecutionTargets = append(result.AssociationExecutionTargets, found...)
	}
	return result, nil
}

// advance reads up to limit results of the current step, and returns those that match the filters.
func (p *targetPager) advance(ctx context.Context, c *call.Call, limit int) ([]model.AssociationExecutionTarget, error) {
	got, err := p.listInvocations(ctx, c, limit)
	if awserr.KindOf(err) == fleet.NotFound && p.onlyHost != "" {
		// The host may have been removed since the rollout, so search the results of all hosts.
		p.onlyHost = ""
		got, err = p.listInvocations(ctx, c, limit)
	}
	if err != nil {
		return nil, awserr.Recode(err, fleet.NotFound, noExecution)
	}

	var found []model.AssociationExecutionTarget
	for _, invocation := range got.CommandInvocations {
		t := executionTargetOf(p.req.AssociationId, p.rollout, &p.steps[p.next.step], &invocation)
		if targetMatches(&t, p.req.Filters) {
			found = append(found, t)
		}
	}

	p.next.withinStep = got.NextToken
	if got.NextToken == "" {
		p.next.step++
	}
	return found, nil
}

func (p *targetPager) listInvocations(ctx context.Context, c *call.Call, limit int) (ssm.ListCommandInvocationsResult, error) {
	ask := ssm.ListCommandInvocationsRequest{
		CommandId:  string(p.steps[p.next.step].CommandId),
		InstanceId: p.onlyHost,
		MaxResults: limit,
		NextToken:  p.next.withinStep,
	}
	var got ssm.ListCommandInvocationsResult
	err := ops.ListCommandInvocations.Call(ctx, c.API, ask, &got)
	return got, err
}

func targetMatches(t *model.AssociationExecutionTarget, filters []model.AssociationExecutionTargetsFilter) bool {
	fields := map[string]string{"Status": t.Status, "ResourceId": t.ResourceId, "ResourceType": t.ResourceType}
	for _, f := range filters {
		if fields[f.Key] != f.Value {
			return false
		}
	}
	return true
}

func executionTargetOf(
	id string, r *fleet.ExecutionView, step *fleet.StepView, i *ssm.CommandInvocation,
) model.AssociationExecutionTarget {
	t := model.AssociationExecutionTarget{
		AssociationId:      id,
		AssociationVersion: fmt.Sprint(r.Version),
		ExecutionId:        r.ExecutionId,
		ResourceId:         i.InstanceId,
		ResourceType:       ssm.ResourceManagedInstance,
		Status:             i.Status,
		DetailedStatus:     i.StatusDetails,
		LastExecutionDate:  shapes.TimeOf(step.Started),
		OutputSource:       &model.OutputSource{OutputSourceId: string(step.CommandId), OutputSourceType: "RunCommand"},
	}

	// A rollout counts a success that it cannot verify as a failure, but names only some failed hosts.
	// If that list is incomplete, any success in an affected step may be one of them.
	unlistedFailures := len(r.Failed) < r.Hosts.Failed
	unverified := step.Has(fleet.ResultForged) || step.Has(fleet.ResultDoubtful)
	switch {
	case fleet.InvocationHas(i, fleet.HostOffline), i.StatusDetails == "Terminated": // it did not run
		t.Status = Pending
		t.LastExecutionDate = 0
	case i.Status == Success && slices.Contains(r.Failed, i.InstanceName):
		t.Status = Failed
		t.DetailedStatus = "the host reported success, but its result could not be verified"
	case i.Status == Success && unlistedFailures && unverified:
		t.Status = Failed
		t.DetailedStatus = "unknown: the host reported success, but some results could not be verified"
	}
	return t
}
