// Package ssmautomation serves SSM Automation. An automation execution is the run of a runbook; package
// ssmdocuments stores the runbooks.
package ssmautomation

import (
	"cmp"
	"context"
	"fmt"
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
	"fleet/node/operator/approvals"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/tagkey"
	"fleet/node/ssm"
)

const (
	automationAuto = "Auto" // the only Mode

	noAutomation      = "AutomationExecutionNotFoundException"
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

	v, _, err := ssmdocuments.SelectVersion(ctx, c, objects.Runbook, req.DocumentName, req.DocumentVersion, "")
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

// automationTargets converts the targets of rate control. A resource group is a saved target.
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
	return shapes.Convert[[]fleet.RunbookTarget](mapTargetKeys(targeting.ToSSM(t), tagkey.Label)), nil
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

// signalPayloads maps each supported signal type to the keys allowed in its payload.
var signalPayloads = map[string][]string{"Approve": {"Comment", "Digest"}, "Reject": {"Comment"}, "Resume": {"StepName"}}

// signalPayload validates the type and payload of a signal, and returns the one value of each key.
func signalPayload(req *model.SendAutomationSignalRequest) (map[string]string, error) {
	keys := signalPayloads[req.SignalType]
	if keys == nil {
		return nil, awsjson.Errorf(badSignal, "fleet does not support the SignalType %s: use Approve, Reject or Resume", req.SignalType)
	}

	payload := map[string]string{}
	for key, values := range req.Payload {
		wellFormed := slices.Contains(keys, key) && len(values) == 1
		// An empty digest would count as none, and approve without the comparison.
		emptyDigest := wellFormed && key == "Digest" && values[0] == ""
		if !wellFormed || emptyDigest {
			return nil, awsjson.Errorf(badSignal, "the Payload of %s can only have the key %s, with one value",
				req.SignalType, strings.Join(keys, " and the key "))
		}
		payload[key] = values[0]
	}
	return payload, nil
}

func (s *Service) signalAutomation(
	ctx context.Context, c *call.Call, req *model.SendAutomationSignalRequest,
) (*model.SendAutomationSignalResult, error) {
	payload, err := signalPayload(req)
	if err != nil {
		return nil, err
	}

	run, err := findAutomation(ctx, c, req.AutomationExecutionId)
	if err != nil {
		return nil, err
	}
	// c.Once makes the signal idempotent, so that a retry cannot approve or resume a later step.
	if req.SignalType == "Resume" {
		err = resumeAutomation(c.Once(ctx), c, run, payload["StepName"])
	} else {
		err = s.answerAutomation(c.Once(ctx), c, run.ExecutionId, req.SignalType == "Approve", payload["Comment"], payload["Digest"])
	}

	hasExactCode := awserr.CodeOf(err) == fleet.CodeNonceReused || awserr.CodeOf(err) == noAutomationStep
	if !hasExactCode {
		err = awserr.Recode(err, fleet.Conflict, badSignal)
		err = awserr.Recode(err, fleet.Invalid, badSignal)
	}
	return &model.SendAutomationSignalResult{}, awserr.Recode(err, fleet.NotFound, noAutomation)
}

const noAutomationStep = "AutomationStepNotFoundException"

// resumeAutomation ends a pause. If name is not empty, it must be that of the paused step.
func resumeAutomation(ctx context.Context, c *call.Call, run *fleet.ExecutionView, name string) error {
	step := runbooks.PausedAt(run)
	if step == 0 {
		return awsjson.Invalidf("automation execution %s is not at an aws:pause step", run.ExecutionId)
	}
	if paused := run.Steps[step-1].Task; name != "" && name != paused {
		return awsjson.Errorf(noAutomationStep,
			"automation execution %s is paused at the step %s, not at %q", run.ExecutionId, paused, name)
	}

	signal := fleet.SignalExecutionRequest{Action: fleet.SignalResume, ExecutionId: run.ExecutionId, Step: step}
	_, err := c.API.SignalExecution(ctx, signal)
	return err
}

// answerAutomation approves or denies the step that is waiting. digest may be empty.
func (s *Service) answerAutomation(ctx context.Context, c *call.Call, id string, approve bool, comment, digest string) error {
	request, err := approvals.Get(ctx, c.API, id)
	if err != nil {
		return err
	}

	switch a := request.Execution.Approval; {
	case a == nil || !a.Waiting:
		return awsjson.Invalidf("automation execution %s is not waiting for approval", id)
	case !approve:
		return approvals.Deny(ctx, c.API, id, a.Step, comment)
	case a.Step == 0: // a role request is not a step, so SSM clients cannot see its role or reason
		return awsjson.Invalidf("automation execution %s asks for the role %s, which this API cannot show", id, request.Execution.Role).
			WithHint("review it with: fleet approve %s", id)
	case request.Subject == nil:
		obstacle := cmp.Or(a.Obstacle, "you cannot read what it would do")
		return fleet.Errorf(fleet.Denied, "you cannot approve automation execution %s: %s", id, obstacle)
	}

	if err := s.checkReviewed(c, request, digest); err != nil {
		return err
	}
	return approvals.Approve(ctx, c.API, id, request.Subject.Step, request.Digest, comment)
}

// checkReviewed rejects an approval that may be for something other than what would run now.
// SSM's request has no digest, so existing programs send none.
func (s *Service) checkReviewed(c *call.Call, request *approvals.Request, digest string) error {
	const remedy = "review the step's ApprovalSubject in GetAutomationExecution, and pass its ApprovalDigest as Digest in the Payload"
	switch id := request.Execution.ExecutionId; {
	case digest != "" && !strings.EqualFold(digest, request.Digest):
		return awsjson.Errorf(badSignal, "the Digest does not match what automation execution %s would do now: %s", id, remedy)
	case digest != "":
		return nil // the approver has reviewed exactly what would run
	case request.Execution.Approval.Changed:
		return awsjson.Errorf(badSignal,
			"what automation execution %s would do has changed since it asked for approval: %s", id, remedy)
	case s.RequireDigest:
		return awsjson.Errorf(badSignal, "this gateway requires a Digest to approve automation execution %s: %s", id, remedy)
	default:
		c.Warn(fmt.Sprintf("approving automation execution %s without a Digest; to approve only what you have seen, %s", id, remedy))
	}
	return nil
}
