// Package ssmautomation serves SSM Automation. An automation execution is the run of a runbook; package
// ssmdocuments stores the runbooks.
package ssmautomation

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/ssmdocuments"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/tagkey"
	"fleet/node/ssm"
)

const (
	automationAuto = "Auto" // the only Mode

	noAutomation      = "AutomationExecutionNotFoundException"
	noAutomationStep  = "AutomationStepNotFoundException"
	noRunbook         = "AutomationDefinitionNotFoundException"
	badAutomationArgs = "InvalidAutomationExecutionParametersException"
	badSignal         = "InvalidAutomationSignalException"
	badTarget         = "InvalidTarget"
)

// A Service has a gateway's policy for approvals.
type Service struct {
	RequireDigest bool // reject an approval that does not name the digest of what it permits
}

// Operations returns the operations that this package serves.
func (s *Service) Operations() []call.Operation {
	return []call.Operation{
		{
			Name: "StartAutomationExecution", Serve: call.Handle(startAutomation),
			Note: "The run continues after `fleet aws` exits. " +
				"Unless a service account owns the runbook, it has your permissions, and fails if your lease or access key ends first. " +
				"A repeated `ClientToken` returns the same run for 5 minutes, and later an error. " +
				"`Mode=Interactive` is rejected, and there are no built-in runbooks.",
		},
		{
			Name: "StopAutomationExecution", Serve: call.Handle(stopAutomation),
			Note: "`Type=Complete` is rejected.",
		},
		{
			Name: "SendAutomationSignal", Serve: call.Handle(s.signalAutomation),
			Note: "Only `Approve`, `Reject` and `Resume`. " +
				"To approve only what you reviewed, pass the step's `ApprovalDigest` as `Digest` in the `Payload`. " +
				"Without it, `Approve` is rejected if what would run has changed since the step started, or with `--require-digest`. " +
				"A role's approval requires `fleet approve`. " +
				"An access key counts as the operator who created it, so all of their keys are one person, who cannot approve a run that " +
				"any of them started.",
		},

		{
			Name: "GetAutomationExecution", Serve: call.Handle(getAutomation),
			Note: "A run that waits for the approvers of a role is `PendingApproval`, and a skipped one is `Cancelled`. " +
				"A waiting `aws:approve` step has the outputs `ApprovalSubject` and `ApprovalDigest`.",
		},
		{
			Name: "DescribeAutomationExecutions", Serve: call.Handle(describeAutomations),
			Note: "The filters `TagKey`, `TargetResourceGroup`, `AutomationSubtype` and `OpsItemId` are rejected. " +
				"`ResolvedTargets` is only in `GetAutomationExecution`.",
		},
		{
			Name: "DescribeAutomationStepExecutions", Serve: call.Handle(describeStepExecutions),
			Note: "Only the latest `aws:approve` step has `Inputs`, with its message and approvers. " +
				"Of a loop's iterations, only the last has declared `Outputs`, and none has a number or iterator value.",
		},
	}
}

func startAutomation(
	ctx context.Context, c *call.Call, req *model.StartAutomationExecutionRequest,
) (*model.StartAutomationExecutionResult, error) {
	if cmp.Or(req.Mode, automationAuto) != automationAuto {
		return nil, awserr.Unsupported("the Mode %s", req.Mode).WithHint("add aws:pause steps to the runbook instead")
	}

	input := shapes.Convert[fleet.RunbookInput](req)
	hasRateOptions := req.TargetParameterName != "" || req.MaxConcurrency != "" || req.MaxErrors != ""
	if hasRateOptions && !input.RateControlled() {
		return nil, awsjson.Errorf(badAutomationArgs,
			"TargetParameterName, MaxConcurrency and MaxErrors require Targets or TargetMaps")
	}
	var err error
	input.Targets, err = automationTargets(ctx, c, req.Targets)
	if err != nil {
		err = awserr.Recode(err, fleet.Invalid, badTarget)
		return nil, awserr.Recode(err, fleet.NotFound, badTarget)
	}

	const noVersionName = ""
	v, _, err := ssmdocuments.SelectVersion(ctx, c, objects.Runbook, req.DocumentName, req.DocumentVersion, noVersionName)
	switch {
	case awserr.CodeOf(err) == objects.Document.Missing:
		return nil, awsjson.Errorf(noRunbook, "runbook %s does not exist", req.DocumentName)
	case awserr.CodeOf(err) == awserr.InvalidDocumentVersion:
		return nil, awsjson.Errorf("AutomationDefinitionVersionNotFoundException", "%v", err)
	case err != nil:
		return nil, err
	}

	once := c.Once(ctx)
	if req.ClientToken != "" { // the run ID is derived from the credential and this token
		once = client.WithRequestID(ctx, "ClientToken "+strings.ToLower(req.ClientToken))
	}
	reference := v.Name + ":" + objects.VersionText(v.Version)
	id, err := runbooks.Start(once, c.API, runbooks.Request{Runbook: reference, Input: input})
	if err != nil {
		return nil, startError(err, req.ClientToken)
	}

	c.Warn(runbooks.ValueNotes(ctx, c.API, reference, input.Parameters)...)
	return &model.StartAutomationExecutionResult{AutomationExecutionId: id}, nil
}

// startError returns SSM's error for a run that could not be started.
func startError(err error, clientToken string) error {
	switch kind := awserr.KindOf(err); {
	case kind == fleet.Conflict && clientToken != "":
		return awsjson.Errorf(awserr.TokenMismatch,
			"the client token was already used with other parameters or another version, or more than 5 minutes ago")
	case fleet.NoSuchHosts.In(err):
		return awserr.Recode(err, kind, badTarget)
	case kind == fleet.Invalid, kind == fleet.TooLarge, kind == fleet.NotFound:
		// The runbook has just been read, so what is missing is something that a parameter names.
		return awserr.Recode(err, kind, badAutomationArgs)
	}
	return err
}

// automationTargets converts the targets of a request that runs a runbook once for each host or value.
// SSM's resource groups correspond to fleet's saved targets, and its tags to labels.
func automationTargets(ctx context.Context, c *call.Call, sent []ssm.Target) ([]fleet.RunbookTarget, error) {
	literalValues := len(sent) == 1 && sent[0].Key == "ParameterValues"
	if len(sent) == 0 || literalValues {
		return shapes.Convert[[]fleet.RunbookTarget](sent), nil
	}

	if i := slices.IndexFunc(sent, func(t ssm.Target) bool { return t.Key == "ResourceGroup" }); i >= 0 {
		sent[i].Key = targeting.GroupKey
	}
	t, err := targeting.Resolve(ctx, c, sent)
	if err != nil {
		return nil, err
	}
	byLabel := mapTargetKeys(targeting.ToSSM(t), tagkey.Label)
	return shapes.Convert[[]fleet.RunbookTarget](byLabel), nil
}

// mapTargetKeys applies f, which is tagkey.Label or tagkey.Tag, to the tag keys in the targets. It
// modifies them in place.
func mapTargetKeys(all []ssm.Target, f func(string) string) []ssm.Target {
	for i, t := range all {
		if key, isTag := strings.CutPrefix(t.Key, shapes.TagPrefix); isTag {
			all[i].Key = shapes.TagPrefix + f(key)
		} else if t.Key == "tag-key" && len(t.Values) == 1 {
			t.Values[0] = f(t.Values[0])
		}
	}
	return all
}

// findAutomation returns the run with a full ID, in detail.
func findAutomation(ctx context.Context, c *call.Call, id string) (*fleet.ExecutionView, error) {
	run, err := runbooks.Find(ctx, c.API, strings.ToLower(id))
	if kind := awserr.KindOf(err); err != nil && (kind == fleet.NotFound || kind == fleet.Invalid) {
		err = fleet.CodeErrorf(fleet.NotFound, noAutomation, "automation execution %q does not exist", id)
	}
	return run, err
}

func stopAutomation(
	ctx context.Context, c *call.Call, req *model.StopAutomationExecutionRequest,
) (*model.StopAutomationExecutionResult, error) {
	if cmp.Or(req.Type, "Cancel") != "Cancel" {
		return nil, awserr.Unsupported("the Type %s: use Cancel", req.Type)
	}
	run, err := findAutomation(ctx, c, req.AutomationExecutionId)
	if err != nil {
		return nil, err
	}
	if run.Status.Final() {
		return nil, awsjson.Errorf("InvalidAutomationStatusUpdateException",
			"automation execution %s has already ended with the status %s", run.ExecutionId, automationStatus(run))
	}

	_, err = c.API.SignalExecution(ctx, fleet.SignalExecutionRequest{Action: fleet.SignalStop, ExecutionId: run.ExecutionId})
	return &model.StopAutomationExecutionResult{}, awserr.Recode(err, fleet.NotFound, noAutomation)
}
