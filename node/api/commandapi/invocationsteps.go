package commandapi

// This file reports the steps of an invocation, which is the run of one command on one host. The
// results of the steps are stored separately as its "detail", and are fetched on demand.

import (
	"cmp"
	"context"
	"strings"
	"sync"

	"fleet/node/api/apicall"
	"fleet/node/api/scope"
	"fleet/node/command/runcmd"
	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/ssm"
	"fleet/raftfsm/state"
)

// fetched is the result of fetching one invocation's details.
type fetched struct {
	detail *runcmd.Detail
	err    error
}

// fetchDetails fetches the details of all rows with bounded concurrency.
func (h *Handlers) fetchDetails(ctx context.Context, rows []row) []fetched {
	all := make([]fetched, len(rows))
	slots := make(chan struct{}, detailsAtATime)
	var wg sync.WaitGroup
	for i, r := range rows {
		if r.inv.Detail.IsZero() {
			continue
		}
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			all[i].detail, all[i].err = h.StateWriter.Detail(ctx, r.cmd, r.inv)
		})
	}
	wg.Wait()
	return all
}

// addPlugins adds the status and output of each step to v. SSM calls steps plugins.
func (h *Handlers) addPlugins(ctx context.Context, v *ssm.CommandInvocation, r row, f fetched) {
	if f.err != nil {
		v.TraceOutput = strings.TrimSpace(v.TraceOutput + "\n" + outputError(f.err))
		return
	}
	if f.detail == nil {
		return
	}

	for i := range f.detail.Steps {
		step := &f.detail.Steps[i]
		v.CommandPlugins = append(v.CommandPlugins, ssm.CommandPlugin{
			Name:                   step.Name,
			Status:                 step.State.Status(),
			StatusDetails:          step.State.Details(),
			ResponseCode:           int(step.Code),
			ResponseStartDateTime:  ssm.TimeOf(step.Started),
			ResponseFinishDateTime: ssm.TimeOf(step.Ended),
			Output:                 h.pluginOutput(ctx, r, step),
		})
	}
}

// pluginOutput returns the start of a step's stdout and stderr, or why that is missing.
func (h *Handlers) pluginOutput(ctx context.Context, r row, step *runcmd.StepDetail) string {
	if !r.readsOutput {
		return fleet.WhyOutputIsHidden
	}

	// Read one more than the limit, so that joinOutput sees that stdout was cut.
	stdout, _, stdoutErr := h.streamText(ctx, r.node(), &step.Stdout, ssm.MaxPluginOutput+1)
	stderr, _, stderrErr := h.streamText(ctx, r.node(), &step.Stderr, ssm.MaxPluginOutput)
	if err := cmp.Or(stdoutErr, stderrErr); err != nil {
		return outputError(err)
	}

	output := joinOutput(stdout, cmp.Or(stderr, startFailure(step)))
	if step.Skipped && output == "" { // as in SSM, its status is Success, so only this tells it apart
		return "Step execution " + step.Reason // which starts with "skipped: "
	}
	return output
}

// GetCommandInvocation returns the result of one step on one host, with the start of its output.
func (h *Handlers) GetCommandInvocation(ctx context.Context, c *apicall.Call, store *state.Store,
	req *ssm.GetCommandInvocationRequest) (*ssm.GetCommandInvocationResult, error) {
	r, err := h.findOutput(ctx, c.Scope, store, req.CommandId, req.InstanceId)
	if err != nil {
		return nil, err
	}
	result := ssmview.InvocationResult(r.cmd, r.inv)
	result.PluginName = req.PluginName

	detail, err := h.StateWriter.Detail(ctx, r.cmd, r.inv)
	if err != nil {
		return nil, err
	}
	if detail == nil || len(detail.Steps) == 0 {
		if r.inv.State.Final() {
			result.StandardErrorContent = r.inv.Reason // no step ran, so there is no stderr
		}
		return result, nil
	}

	step, err := findStep(detail, req.PluginName)
	if err != nil {
		return nil, err
	}
	result.PluginName = step.Name
	result.ResponseCode = int(step.Code)
	result.Status = step.State.Status()
	result.StatusDetails = step.State.Details()
	result.ExecutionStartDateTime = ssm.ISO(step.Started)
	result.ExecutionEndDateTime = ssm.ISO(step.Ended)
	result.ExecutionElapsedTime = ssmview.Elapsed(step.Started, step.Ended)

	if result.StandardOutputContent, err = h.cutText(ctx, r.node(), &step.Stdout, ssm.MaxStandardOutput); err != nil {
		return nil, err
	}
	if result.StandardErrorContent, err = h.cutText(ctx, r.node(), &step.Stderr, ssm.MaxStandardError); err != nil {
		return nil, err
	}

	result.StandardErrorContent = cmp.Or(result.StandardErrorContent, startFailure(step))
	return result, nil
}

// startFailure returns why a step could not start, or "". SSM's clients expect that in place of its stderr.
func startFailure(step *runcmd.StepDetail) string {
	const noExitCode = -1
	if step.State == fleet.Failed && step.Code == noExitCode {
		return step.Reason
	}
	return ""
}

// findOutput looks up one invocation whose output the caller may read. Every not-found case returns SSM's
// InvocationDoesNotExist, which clients retry.
func (h *Handlers) findOutput(ctx context.Context, sc *scope.Scope, store *state.Store, command, instance string) (row, error) {
	id, err := fleet.ParseCommandID(command)
	if err != nil {
		return row{}, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidCommandId, "%v", err)
	}
	node, err := fleet.ParseNodeID(instance)
	if err != nil {
		return row{}, fleet.CodeErrorf(fleet.Invalid, ssm.InvalidInstanceId, "%v", err)
	}

	if p := sc.PortionOf(store.Command(id)); p != nil && p.Has(node) {
		if !sc.ReadsOutput(p.Command, node) {
			return row{}, fleet.OutputDenied()
		}

		i, _ := state.TargetIndex(p.Command, node)
		inv, err := h.invocation(ctx, store, p.Command, i)
		if err != nil {
			return row{}, err
		}
		if inv != nil {
			return newRow(sc, p.Command, inv), nil
		}
	}
	return row{}, fleet.CodeErrorf(fleet.NotFound, ssm.InvocationDoesNotExist, "command %s was not sent to %s", id, node)
}
