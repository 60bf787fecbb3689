package ssmassociations

// In SSM, documents and runbooks share their names, and an association can name either.

import (
	"context"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/definitions"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

const runbookOutputNote = "OutputLocation has no effect on a runbook: set OutputS3BucketName in its aws:runCommand steps"

// setRunbook moves the reference that setTask has put in v.Document to v.Runbook, if it names one.
func (v *storedVersion) setRunbook(ctx context.Context, c *call.Call, req *model.AssociationDescription) error {
	isRunbook, err := v.namesRunbook(ctx, c)
	if err != nil {
		return err
	}

	v.Runbook = ""
	v.TargetParameter = req.AutomationTargetParameterName
	switch {
	case !isRunbook && v.TargetParameter != "":
		return awsjson.Errorf(objects.Document.Missing, "AutomationTargetParameterName requires a runbook, and there is none named %s", req.Name)
	case !isRunbook:
		return nil
	case v.TargetParameter == "" && len(req.Targets) > 0 && !targeting.IsPlaceholder(req.Targets):
		return awsjson.Errorf(invalidTarget, "a runbook with Targets requires AutomationTargetParameterName")
	}

	if req.OutputLocation != nil {
		c.Warn(runbookOutputNote)
	}
	v.Runbook = v.Document
	v.Document = ""
	return nil
}

// namesRunbook reports whether v.Document is the name of a runbook. fleet allows a document of the same
// name, which takes precedence unless the association already runs the runbook.
func (v *storedVersion) namesRunbook(ctx context.Context, c *call.Call) (bool, error) {
	name, _ := fleet.CutSelector(v.Document)
	if name == "" || definition.BuiltIn(name) {
		return false, nil
	}
	if current, _ := fleet.CutSelector(v.Runbook); current == name {
		return true, nil
	}

	for _, kind := range []*objects.Kind{objects.Document, objects.Runbook} {
		_, err := definitions.Find(ctx, c.API, kind.Type, name)
		if err == nil {
			return kind == objects.Runbook, nil
		}
		if awserr.KindOf(err) != fleet.NotFound && awserr.KindOf(err) != fleet.Denied {
			return false, err
		}
	}
	return false, nil // resolve reports the missing document
}

// parameterValuesKey is the target key with which SSM lists the hosts of a runbook.
const parameterValuesKey = "ParameterValues"

func hasOnlyKey(targets []ssm.Target, key string) bool {
	return len(targets) == 1 && targets[0].Key == key
}

// describeRunbookTargets is DescribeAssociationExecutionTargets for a rollout that started a runbook.
func describeRunbookTargets(
	ctx context.Context, c *call.Call, req *model.DescribeAssociationExecutionTargetsRequest, rollout *fleet.ExecutionView,
) (*model.DescribeAssociationExecutionTargetsResult, error) {
	runs, err := runbooks.Children(ctx, c.API, rollout.ExecutionId)
	if err != nil {
		return nil, err
	}

	var all []model.AssociationExecutionTarget
	for i := range runs {
		if t := runbookTargetOf(req.AssociationId, rollout, &runs[i]); targetMatches(&t, req.Filters) {
			all = append(all, t)
		}
	}
	page, next, err := listing.Page(c, all, func(t *model.AssociationExecutionTarget) string { return t.OutputSource.OutputSourceId })
	return &model.DescribeAssociationExecutionTargetsResult{AssociationExecutionTargets: page, NextToken: next}, err
}

func runbookTargetOf(id string, rollout, run *fleet.ExecutionView) model.AssociationExecutionTarget {
	t := model.AssociationExecutionTarget{
		AssociationId:      id,
		AssociationVersion: fmt.Sprint(rollout.Version),
		ExecutionId:        rollout.ExecutionId,
		DetailedStatus:     string(run.Status),
		LastExecutionDate:  shapes.TimeOf(run.Started),
		OutputSource:       &model.OutputSource{OutputSourceId: run.ExecutionId, OutputSourceType: "Automation"},
	}
	if run.Run != nil && run.Run.Target != "" {
		t.ResourceId = run.Run.Target
		t.ResourceType = ssm.ResourceManagedInstance
	}

	switch {
	case !run.Status.Final():
		t.Status = Pending
	case run.LenientStatus() == fleet.ExecutionSuccess:
		t.Status = Success
	default:
		t.Status = Failed
	}
	return t
}
