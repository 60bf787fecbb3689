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

var hostPlaceholder = lazyregexp.New(`\{\{ *(RESOURCE|TARGET)_ID *\}\}`)

func isHostPlaceholder(text string) bool {
	return text != "" && hostPlaceholder.FindString(text) == text
}

func windowTaskType(t *fleet.WindowTask) string {
	if t.Runbook != "" {
		return typeAutomation
	}
	return typeRunCommand
}

func isTargetless(t *fleet.WindowTask) bool { return t.Runbook != "" && t.TargetParameter == "" }

// parametersOf returns the parameters in a task's options, whatever its type.
func parametersOf(p *model.MaintenanceWindowTaskInvocationParameters) *map[string][]string {
	if p != nil && p.Automation != nil && len(p.Automation.Parameters) > 0 {
		return &p.Automation.Parameters
	}
	return &runCommandOf(p).Parameters
}

// asRunCommand returns a copy of a description whose options are those of RUN_COMMAND.
func asRunCommand(d *ssmTask) (*ssmTask, error) {
	d = shapes.Convert[*ssmTask](d)
	switch p := d.TaskInvocationParameters; {
	case p == nil:
	case d.TaskType == typeRunCommand && shapes.IsSet(shapes.Convert[any](p.Automation), ""):
		return nil, awsjson.Invalidf("a %s task cannot have TaskInvocationParameters.Automation", d.TaskType)
	case d.TaskType == typeAutomation && shapes.IsSet(shapes.Convert[any](p.RunCommand), ""):
		return nil, awsjson.Invalidf("an %s task cannot have TaskInvocationParameters.RunCommand", d.TaskType)
	case d.TaskType == typeAutomation:
		p.RunCommand = shapes.Convert[*model.MaintenanceWindowRunCommandParameters](p.Automation)
		p.Automation = nil
	}
	return d, nil
}

// setRunbook is the reverse of runspec.CommandOf for a runbook, for a task that has all its
// parameters. It returns the placeholder that stood for the host.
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
	index := slices.IndexFunc(t.run.Steps, func(s fleet.StepView) bool {
		return s.Task == step.Task && s.Canaries == step.Canaries
	})
	children, err := ssmautomation.ChildRuns(ctx, c, t.run, index)
	for _, child := range children {
		d := t.invocation(child.ExecutionId, child.Status, child.Reason, ssmautomation.RunOf(&child).Target)
		d.StartTime = ssmautomation.StartTime(&child)
		d.EndTime = shapes.TimeOf(child.Ended)
		all = append(all, d)
	}
	return all, err
}
