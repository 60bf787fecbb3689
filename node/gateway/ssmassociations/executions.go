package ssmassociations

// SSM's executions of an association are its rollouts. A rollout applies one version of the
// association in steps, such as the canary hosts and then the others. Each step sends a command, and
// each host's result of that command is what SSM calls an execution target.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

const (
	// startWait is well below the time after which SDKs give up on a request.
	startWait = 20 * time.Second

	noExecution        = "AssociationExecutionDoesNotExist"
	invalidAssociation = "InvalidAssociation"
)

func startAssociations(
	ctx context.Context, c *call.Call, req *model.StartAssociationsOnceRequest,
) (*model.StartAssociationsOnceResult, error) {
	var all []*fleet.AssociationView
	for _, id := range slices.Compact(slices.Sorted(slices.Values(req.AssociationIds))) { // check all before any starts
		name, err := objects.NameOf(ctx, c, objects.Association, id)
		if err != nil {
			return nil, err
		}
		v, err := associations.State(ctx, c.API, name)
		if err != nil {
			return nil, awserr.Recode(err, fleet.NotFound, objects.Association.Missing)
		}
		if v.Paused {
			return nil, awsjson.Errorf(invalidAssociation, "association %s is paused", id).
				WithHint("resume it with: fleet state resume %s", name)
		}
		all = append(all, v)
	}

	waitCtx, cancel := context.WithTimeout(ctx, startWait) // one limit for all associations
	defer cancel()

	var started []string
	for _, v := range all {
		waitUntilIdle(waitCtx, c, v)

		// The fleet recognizes a retry by its request ID, so each start needs its own.
		startCtx := client.WithRequestID(ctx, c.RequestID+v.Name)
		if _, err := associations.Start(startCtx, c.API, v.Name); err != nil {
			return nil, startError(err, started)
		}
		started = append(started, v.Name)
	}
	return &model.StartAssociationsOnceResult{}, nil
}

// waitUntilIdle waits for an association's rollout to end. Scripts often start an association right
// after updating it, while that update is still being rolled out.
func waitUntilIdle(ctx context.Context, c *call.Call, v *fleet.AssociationView) {
	if !associations.Busy(v) {
		return
	}
	quiet := associations.Progress{
		Pending: func(*fleet.AssociationView) {},
		Rollout: func(*fleet.ExecutionView, error) {},
	}
	_, _ = associations.Follow(ctx, c.API, v.Name, v.Version, "", quiet) // Start fails if the association is still busy
}

// startError returns SSM's error for a failed start. It names the associations that the request did start.
func startError(err error, started []string) error {
	if len(started) > 0 {
		err = fmt.Errorf("%w; already started: %s", err, strings.Join(started, ", "))
	}
	err = awserr.Recode(err, fleet.NotFound, objects.Association.Missing)
	return awserr.Recode(err, fleet.Conflict, invalidAssociation)
}

// listRollouts returns the rollouts of an association, or the one with an ID. It omits
// those of a deleted association of the same name, whose version numbers are lower.
func listRollouts(ctx context.Context, c *call.Call, id, execution string) ([]fleet.ExecutionView, error) {
	const withContents = false
	versions, err := associationVersions(ctx, c, id, withContents)
	if err != nil {
		return nil, err
	}

	oldest := &versions[0]
	req := fleet.DescribeExecutionsRequest{Type: fleet.AssociationType, Name: oldest.Name, ExecutionId: execution}
	const unlimited = 0
	all, err := c.API.Executions(ctx, req, unlimited)
	if err != nil {
		return nil, awserr.Recode(err, fleet.NotFound, noExecution)
	}

	predatesAssociation := func(r fleet.ExecutionView) bool {
		if r.Version == 0 { // it has not started, and so has no version to compare
			return r.Due < oldest.Modified
		}
		return r.Version < oldest.Version
	}
	return slices.DeleteFunc(all, predatesAssociation), nil
}

func executionOf(id string, r *fleet.ExecutionView) model.AssociationExecution {
	e := model.AssociationExecution{
		AssociationId:  id,
		ExecutionId:    r.ExecutionId,
		CreatedTime:    shapes.TimeOf(r.Due),
		Status:         string(r.Status),
		DetailedStatus: cmp.Or(r.Reason, string(r.Status)),
	}
	switch r.Status {
	case fleet.ExecutionIncomplete:
		// Some hosts did not run it. Offline hosts apply it later, but those that were dropped because
		// the owner lost access to them never do.
		e.Status = Pending
		if r.HostsDropped {
			e.Status = Failed
		}
	case fleet.ExecutionCancelled, fleet.ExecutionMissed:
		e.Status = Failed
	}

	if len(r.Steps) > 0 {
		e.LastExecutionDate = shapes.TimeOf(r.Started)
	} else if r.Status == fleet.ExecutionSuccess { // no host had to run it
		e.Status = string(fleet.ExecutionSkipped)
	}
	if r.Version != 0 {
		e.AssociationVersion = fmt.Sprint(r.Version)
	}

	counts := rolloutCounts(r)
	var pairs []string
	for _, status := range slices.Sorted(maps.Keys(counts)) {
		pairs = append(pairs, fmt.Sprintf("%s=%d", status, counts[status]))
	}
	e.ResourceCountByStatus = "{" + strings.Join(pairs, ", ") + "}"
	return e
}

func parseFilterTime(key, value string) (ssm.Time, error) {
	at, err := listing.ParseFilterTime(key, value, awsjson.Validation)
	return ssm.Time(float64(at.UnixMicro()) / 1e6), err
}

func describeAssociationExecutions(
	ctx context.Context, c *call.Call, req *model.DescribeAssociationExecutionsRequest,
) (*model.DescribeAssociationExecutionsResult, error) {
	rollouts, err := listRollouts(ctx, c, req.AssociationId, "")
	if err != nil {
		return nil, err
	}
	all := operator.Map(rollouts, func(r fleet.ExecutionView) model.AssociationExecution {
		return executionOf(req.AssociationId, &r)
	})

	for _, f := range req.Filters {
		if all, err = filterExecutions(all, f); err != nil {
			return nil, err
		}
	}

	sortKey := func(e *model.AssociationExecution) string {
		return listing.NewestFirstKey(e.CreatedTime, e.ExecutionId)
	}
	all, next, err := listing.Page(c, all, sortKey)
	return &model.DescribeAssociationExecutionsResult{AssociationExecutions: all, NextToken: next}, err
}

// filterExecutions removes the executions that do not match a filter.
func filterExecutions(all []model.AssociationExecution, f model.AssociationExecutionFilter) ([]model.AssociationExecution, error) {
	if f.Key == "CreatedTime" {
		at, err := parseFilterTime(f.Key, f.Value)
		if err != nil {
			return nil, err
		}
		comparisons := map[string]int{"LESS_THAN": -1, "EQUAL": 0, "GREATER_THAN": 1}
		return slices.DeleteFunc(all, func(e model.AssociationExecution) bool {
			return cmp.Compare(e.CreatedTime, at) != comparisons[f.Type]
		}), nil
	}

	if f.Type != "EQUAL" {
		return nil, awsjson.Invalidf("the filter %s requires the type EQUAL", f.Key)
	}
	return slices.DeleteFunc(all, func(e model.AssociationExecution) bool {
		fields := map[string]string{"ExecutionId": e.ExecutionId, "Status": e.Status}
		return f.Value != fields[f.Key]
	}), nil
}

// describeAssociationTargets lists the hosts of a rollout, by paging through the results of each
// step's command in turn. Its token is STEP:TOKEN. For example, "1:abc" continues the second
// command at the voters' token "abc", and "1:" starts it.
func describeAssociationTargets(
	ctx context.Context, c *call.Call, req *model.DescribeAssociationExecutionTargetsRequest,
) (*model.DescribeAssociationExecutionTargetsResult, error) {
	rollouts, err := listRollouts(ctx, c, req.AssociationId, req.ExecutionId)
	if err != nil {
		return nil, err
	}
	if len(rollouts) == 0 {
		return nil, awsjson.Errorf(noExecution, "association %s has no execution %s", req.AssociationId, req.ExecutionId)
	}
	rollout := &rollouts[0]
	if len(rollout.Steps) > 0 && rollout.Steps[0].Runbook != "" {
		return describeRunbookTargets(ctx, c, req, rollout)
	}
	steps := slices.DeleteFunc(rollout.Steps, func(s fleet.StepView) bool { return s.CommandId == "" })

	step, token, err := parseTargetsToken(req.NextToken, len(steps))
	if err != nil {
		return nil, err
	}

	// If a filter names a host, ask the voters only for that host. All filters are still applied below.
	instance := ""
	for _, f := range req.Filters {
		if f.Key == "ResourceId" && targeting.InstanceID.MatchString(f.Value) {
			instance = f.Value
		}
	}

	result := new(model.DescribeAssociationExecutionTargetsResult)
	for step < len(steps) {
		room := c.PageSize() - len(result.AssociationExecutionTargets)

		// SSM allows a short page, so stop where the voters' page ended, unless the filters have left
		// nothing to return. At the end of a step, fill the page from the next one.
		midStepWithResults := token != "" && room < c.PageSize()
		if room == 0 || midStepWithResults {
			result.NextToken = fmt.Sprintf("%d:%s", step, token)
			break
		}

		var got ssm.ListCommandInvocationsResult
		ask := ssm.ListCommandInvocationsRequest{
			CommandId:  string(steps[step].CommandId),
			InstanceId: instance,
			MaxResults: room,
			NextToken:  token,
		}
		err := ops.ListCommandInvocations.Call(ctx, c.API, ask, &got)
		if awserr.KindOf(err) == fleet.NotFound && instance != "" {
			instance = "" // the host may have been removed since, so search the results of all hosts
			continue
		}
		if err != nil {
			return nil, awserr.Recode(err, fleet.NotFound, noExecution)
		}

		for _, invocation := range got.CommandInvocations {
			t := executionTargetOf(req.AssociationId, rollout, &steps[step], &invocation)
			if targetMatches(&t, req.Filters) {
				result.AssociationExecutionTargets = append(result.AssociationExecutionTargets, t)
			}
		}
		token = got.NextToken
		if token == "" {
			step++
		}
	}
	return result, nil
}

// parseTargetsToken returns the index of the step at which a page starts, and the voters' token
// within that step's command.
func parseTargetsToken(text string, stepCount int) (step int, token string, _ error) {
	number, token, _ := strings.Cut(cmp.Or(text, "0"), ":")
	step, err := strconv.Atoi(number)
	lastStep := max(stepCount-1, 0) // a rollout without commands still has a first page
	if err != nil || step < 0 || step > lastStep {
		return 0, "", awsjson.Errorf("InvalidNextToken", "the token does not belong to this execution")
	}
	return step, token, nil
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
	unverified := strings.Contains(step.Reason, fleet.ReasonForged) || strings.Contains(step.Reason, fleet.ReasonDoubtful)
	switch {
	case fleet.HostOffline.In(i.TraceOutput), i.StatusDetails == "Terminated": // it did not run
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
