package ssmautomation

// This file serves SendAutomationSignal, which resumes a paused run, or approves or rejects a waiting step.
// In fleet, an approval names the digest of what would run, so that it cannot apply to something that has
// changed since the review. SSM has no such field, so clients can pass the digest in the signal's payload.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/approvals"
	"fleet/node/operator/runbooks"
)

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
		approve := req.SignalType == "Approve"
		err = s.answerAutomation(c.Once(ctx), c, run.ExecutionId, approve, payload["Comment"], payload["Digest"])
	}
	return &model.SendAutomationSignalResult{}, signalError(err)
}

// signalError returns SSM's error for a signal that failed, or nil if err is nil.
func signalError(err error) error {
	code := awserr.CodeOf(err)
	hasExactCode := code == fleet.CodeNonceReused || code == noAutomationStep
	if !hasExactCode {
		err = awserr.Recode(err, fleet.Conflict, badSignal)
		err = awserr.Recode(err, fleet.Invalid, badSignal)
	}
	return awserr.Recode(err, fleet.NotFound, noAutomation)
}

// resumeAutomation ends a pause. If name is not empty, it must be that of the paused step.
func resumeAutomation(ctx context.Context, c *call.Call, run *fleet.ExecutionView, name string) error {
	step := runbooks.PausedAt(run) // counts from 1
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
