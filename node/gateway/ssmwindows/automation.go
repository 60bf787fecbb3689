package ssmwindows

// A window's AUTOMATION task runs a runbook: once, or once for each host. Its options are a subset
// of those of RUN_COMMAND, so actions.go handles both in that form.

import (
	"context"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/runspec"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/ssmautomation"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/lazyregexp"
)

// hostPlaceholder matches {{RESOURCE_ID}} and {{TARGET_ID}}. In SSM, a parameter with that value receives
// each host's ID. fleet stores the name of that parameter instead, as the task's TargetParameter.
var hostPlaceholder = lazyregexp.New(`\{\{ *(RESOURCE|TARGET)_ID *\}\}`)

// isHostPlaceholder reports whether text is a placeholder and nothing else.
func isHostPlaceholder(text string) bool {
	return text != "" && hostPlaceholder.FindString(text) == text
}

func windowTaskType(t *fleet.WindowTask) string {
	if t.Runbook != "" {
		return typeAutomation
	}
	return typeRunCommand
}

// isTargetless reports whether a task runs its runbook once, instead of once for each host.
func isTargetless(t *fleet.WindowTask) bool { return t.Runbook != "" && t.TargetParameter == "" }

// parametersOf returns the field of a task's options that holds its parameters, so that the caller can clear it.
func parametersOf(p *model.MaintenanceWindowTaskInvocationParameters) *map[string][]string {
	if p != nil && p.Automation != nil && len(p.Automation.Parameters) > 0 {
		return &p.Automation.Parameters
	}
	return &runCommandOf(p).Parameters
}

// asRunCommand returns a copy of a description whose options are those of RUN_COMMAND.
func asRunCommand(d *ssmTask) (*ssmTask, error) {
	clone := shapes.Convert[*ssmTask](d) // a deep copy
	options := clone.TaskInvocationParameters
	if options == nil {
		return clone, nil
	}

	switch d.TaskType {
	case typeRunCommand:
		if hasAnyValue(options.Automation) {
			return nil, awsjson.Invalidf("a %s task cannot have TaskInvocationParameters.Automation", d.TaskType)
		}
	case typeAutomation:
		if hasAnyValue(options.RunCommand) {
			return nil, awsjson.Invalidf("an %s task cannot have TaskInvocationParameters.RunCommand", d.TaskType)
		}
		options.RunCommand = shapes.Convert[*model.MaintenanceWindowRunCommandParameters](options.Automation)
		options.Automation = nil
	}
	return clone, nil
}

// hasAnyValue reports whether a structure has a field, at any depth, that is neither empty nor false.
func hasAnyValue(options any) bool {
	const rootPath = ""
	return shapes.IsSet(shapes.Convert[any](options), rootPath)
}

// setRunbook makes t run a runbook. t.Parameters must already be set. If one of them is a host
// placeholder, that parameter becomes t.TargetParameter, and the placeholder is returned as it was written.
func setRunbook(t *fleet.WindowTask, reference string) (placeholder string, _ error) {
	t.Runbook = reference
	t.TargetParameter = ""
	for _, name := range slices.Sorted(maps.Keys(t.Parameters)) {
		values := t.Parameters[name]
		if !slices.ContainsFunc(values, hostPlaceholder.MatchString) {
			continue
		}
		if placeholder != "" || len(values) > 1 || !isHostPlaceholder(values[0]) {
			return "", awserr.Unsupported(
				"this use of {{RESOURCE_ID}} or {{TARGET_ID}} in the parameter %.100q: it must be the whole value of only one parameter",
				name)
		}

		t.TargetParameter = name
		placeholder = values[0]
		delete(t.Parameters, name)
	}
	return placeholder, nil
}

// dropRateControl is for a task that runs once instead of per host. It clears any rate control left
// from when the task had targets, and rejects targets and rate control in the request.
func dropRateControl(c *call.Call, to *ssmTask) error {
	if len(to.Targets) > 0 {
		return awserr.Unsupported("an %s task with Targets whose runbook does not get their IDs", typeAutomation).
			WithHint("set one parameter to %s, or remove Targets to run the runbook once", runspec.ResourcePlaceholder)
	}
	if c.Has("MaxConcurrency") || c.Has("MaxErrors") {
		return awsjson.Invalidf("a task without targets cannot have MaxConcurrency or MaxErrors")
	}
	to.MaxConcurrency, to.MaxErrors = "", ""
	return nil
}

// runbookInvocations returns an invocation for each run that a task's step has started.
func runbookInvocations(ctx context.Context, c *call.Call, t *taskExecution, step fleet.StepView) (all []windowInvocation, _ error) {
	// A task has separate steps for its canaries, which run first, and for the other hosts.
	index := slices.IndexFunc(t.run.Steps, func(s fleet.StepView) bool {
		return s.Task == step.Task && s.Canaries == step.Canaries
	})
	children, err := ssmautomation.ChildRuns(ctx, c, t.run, index)
	if err != nil {
		return nil, err
	}

	for _, child := range children {
		d := t.invocation(child.ExecutionId, child.Status, child.Reason, ssmautomation.RunOf(&child).Target)
		d.Status = ssmStatus(child.LenientStatus())
		d.StartTime = ssmautomation.StartTime(&child)
		d.EndTime = shapes.TimeOf(child.Ended)
		all = append(all, d)
	}
	return all, nil
}
