package ssmautomation

// A run stores only the outputs that its runbook uses, because they are part of the fleet's state. SSM
// shows all outputs of an aws:runCommand step, so this file reads the others from the step's command.

import (
	"context"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/spec/runbook"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// Clients poll a run, so these limit what one request reads.
const (
	maxOutputSteps = 50 // a full page of DescribeAutomationStepExecutions
	maxOutputReads = 8  // at once
	outputTimeout  = 5 * time.Second
)

// addCommandOutputs completes the outputs of the aws:runCommand steps that have ended.
func addCommandOutputs(ctx context.Context, c *call.Call, r *fleet.ExecutionView, steps []model.StepExecution) {
	onOneHost := map[string]bool{} // by command ID
	for _, s := range r.Steps {
		onOneHost[string(s.CommandId)] = childCount(&s) == 1 && !s.CommandHidden
	}

	ctx, cancel := context.WithTimeout(ctx, outputTimeout)
	defer cancel()

	var reads errgroup.Group
	reads.SetLimit(maxOutputReads)
	count := 0
	for _, step := range steps {
		if step.Action != runbook.ActionCommand || step.ExecutionEndTime == 0 {
			continue
		}
		addOutput(step.Outputs, "Status", step.StepStatus)

		command := strings.Join(step.Outputs["CommandId"], "")
		if command == "" || !onOneHost[command] {
			continue
		}
		count++
		if count <= maxOutputSteps {
			reads.Go(func() error { return addHostOutputs(ctx, c, command, step.Outputs) })
		}
	}

	if count > maxOutputSteps {
		c.Warn("later steps lack ResponseCode and Output: read them with DescribeAutomationStepExecutions")
	}
	// A client that waits for the run still needs its status, for example while the output's hosts reboot.
	if err := reads.Wait(); err != nil {
		c.Warn("some steps lack ResponseCode and Output: " + err.Error())
	}
}

// addHostOutputs adds the exit code and the output of a command that has one host.
func addHostOutputs(ctx context.Context, c *call.Call, command string, outputs map[string][]string) error {
	var listed ssm.ListCommandInvocationsResult
	err := ops.ListCommandInvocations.Call(ctx, c.API, ssm.ListCommandInvocationsRequest{CommandId: command}, &listed)
	if err != nil || len(listed.CommandInvocations) != 1 {
		return unlessAbsent(err)
	}

	var result ssm.GetCommandInvocationResult
	ask := ssm.GetCommandInvocationRequest{CommandId: command, InstanceId: listed.CommandInvocations[0].InstanceId}
	if err := ops.GetCommandInvocation.Call(ctx, c.API, ask, &result); err != nil {
		return unlessAbsent(err)
	}

	if result.ExecutionStartDateTime != "" { // otherwise the command never ran
		addOutput(outputs, "ResponseCode", strconv.Itoa(result.ResponseCode))
		addOutput(outputs, "Output", strings.TrimRight(result.StandardOutputContent, "\r\n")) // as the runbook gets it
	}
	return nil
}

// unlessAbsent drops the errors that mean that a step has no output to show: its command has
// expired, the caller may not read it, or its document has several steps, each with its own output.
func unlessAbsent(err error) error {
	switch awserr.KindOf(err) {
	case fleet.NotFound, fleet.Denied, fleet.Invalid:
		return nil
	}
	return err
}

// addOutput sets an output, unless the run has stored it.
func addOutput(outputs map[string][]string, name, value string) {
	if _, stored := outputs[name]; !stored {
		outputs[name] = []string{value}
	}
}
