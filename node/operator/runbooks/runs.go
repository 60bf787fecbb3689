package runbooks

// This file starts, finds and resumes runs. A run is one execution of a runbook. A step can start
// another runbook, once or for each host, and those runs are the children of the step's run.

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/executions"
	"fleet/node/operator/targets"
	"fleet/node/spec/runbook"
)

// allRuns is the limit that makes a listing return every run.
const allRuns = 0

// Request describes a run to start.
type Request struct {
	Runbook string // NAME or NAME:VERSION
	Input   fleet.RunbookInput

	// With Role, the run waits for the approvers of that role, who read Reason.
	Role, Reason string
}

// Start starts a run and returns its ID.
func Start(ctx context.Context, api *client.Client, req Request) (string, error) {
	v, err := find(ctx, api, req.Runbook)
	if err != nil {
		return "", err
	}
	input, err := json.Marshal(req.Input)
	if err != nil {
		return "", err
	}

	return api.SignalExecution(ctx, fleet.SignalExecutionRequest{
		Action:  fleet.SignalStart,
		Type:    fleet.RunbookType,
		Name:    v.Name,
		Version: v.Version,
		Content: string(input),
		Role:    req.Role,
		Comment: req.Reason,
	})
}

// Find returns the run with an ID, or with its first eight or more characters, in full detail.
func Find(ctx context.Context, api *client.Client, id string) (*fleet.ExecutionView, error) {
	const list = "list runs with: fleet runbook history"
	if !executions.IsID(id) {
		return nil, fleet.Errorf(fleet.Invalid, "invalid run ID %.64q: expected at least its first eight characters", id).WithHint(list)
	}

	run, err := executions.Find(ctx, api, id, list+" -o name")
	otherType := err == nil && run.Type != fleet.RunbookType
	if otherType || fleet.KindOf(err) == fleet.NotFound {
		return nil, fleet.Errorf(fleet.NotFound, "runbook run %s not found", id).WithHint(list)
	}
	return run, err
}

// Runs finds and lists runbook runs. The history without a name omits child runs.
var Runs = executions.Kind[fleet.RunbookView]{Type: fleet.RunbookType, State: State, Find: Find, All: listTopLevelRuns}

func listTopLevelRuns(ctx context.Context, api *client.Client, limit int) ([]fleet.ExecutionView, error) {
	return api.Executions(ctx, fleet.DescribeExecutionsRequest{Type: fleet.RunbookType, TopLevel: true}, limit)
}

// Children returns the child runs of a runbook's or window's run, oldest first. id is the full ID.
func Children(ctx context.Context, api *client.Client, id string) ([]fleet.ExecutionView, error) {
	runs, err := api.Executions(ctx, fleet.DescribeExecutionsRequest{Parent: id}, allRuns)
	slices.Reverse(runs)
	return runs, err
}

// Resume ends the aws:pause step at which a run waits, and returns the run's state from before.
func Resume(ctx context.Context, api *client.Client, id string) (*fleet.ExecutionView, error) {
	run, err := Find(ctx, api, id)
	if err != nil {
		return nil, err
	}

	step := PausedAt(run)
	if step == 0 {
		hint := cmp.Or(WaitingChildren(ctx, api, run), "see its steps with: fleet runbook show "+run.ExecutionId)
		if run.Approval != nil && run.Approval.Waiting {
			hint = "the run is waiting for approval: fleet approve " + run.ExecutionId
		}
		return nil, fleet.Errorf(fleet.Conflict, "run %s is not at a pause step; its status is %s", run.ExecutionId, run.Status).
			WithHint("%s", hint)
	}
	return run, ResumeAt(ctx, api, run.ExecutionId, step)
}

// WaitingChildren names the runs below a run that wait for a person, with the command for each.
// It is empty if there are none, or if they cannot be read.
func WaitingChildren(ctx context.Context, api *client.Client, run *fleet.ExecutionView) string {
	const maxRequests = 20
	var commands []string

	// The search is breadth-first.
	queue := []string{run.ExecutionId}
	for requests := 0; requests < maxRequests && len(queue) > 0; requests++ {
		parent := queue[0]
		queue = queue[1:]

		children, _ := Children(ctx, api, parent) // the result is only a hint
		for _, child := range children {
			switch {
			case child.Status.Final():
				continue
			case child.Approval != nil && child.Approval.Waiting:
				commands = append(commands, fmt.Sprintf("fleet approve %.8s", child.ExecutionId))
			case PausedAt(&child) > 0:
				commands = append(commands, fmt.Sprintf("fleet runbook continue %.8s", child.ExecutionId))
			case slices.ContainsFunc(child.Steps, waitsForChildRuns):
				queue = append(queue, child.ExecutionId)
			}
		}
	}

	if commands == nil {
		return ""
	}
	return "its child runs are waiting: " + fleet.FewOf(commands)
}

func waitsForChildRuns(step fleet.StepView) bool { return step.Runbook != "" && !step.Status.Final() }

// PausedAt returns the number of the aws:pause step at which a run waits, from 1, or else 0.
func PausedAt(run *fleet.ExecutionView) int {
	for i, step := range run.Steps {
		if step.Action == runbook.ActionPause && !step.Status.Final() {
			return i + 1
		}
	}
	return 0
}

// StartedBy returns those of a run's children that the step at an index started, in order.
func StartedBy(run *fleet.ExecutionView, step int, children []fleet.ExecutionView) (own []fleet.ExecutionView) {
	s := &run.Steps[step]
	if s.Runbook == "" {
		return nil
	}

	byID := map[string]int{}
	for i := range children {
		byID[children[i].ExecutionId] = i
	}

	// A child's ID is derived from its parent, the step and its position. Compute the ID for each
	// position that the step can have used, and look for it among the children.
	total := s.Hosts.Succeeded + s.Hosts.Failed + s.Hosts.Offline + s.Hosts.NotStarted + s.Hosts.Running
	for n := range max(len(children), total) {
		if i, started := byID[fleet.ChildID(run.ExecutionId, step, n)]; started {
			own = append(own, children[i])
		}
	}
	return own
}

// Unfinished returns the runs of a runbook that have not ended.
func Unfinished(ctx context.Context, api *client.Client, name string) ([]fleet.ExecutionView, error) {
	runs, err := Runs.History(ctx, api, name, allRuns)
	return slices.DeleteFunc(runs, func(r fleet.ExecutionView) bool { return r.Status.Final() }), err
}

// Current returns the run with an ID, or else the only unfinished run of a runbook, or else nil.
func Current(ctx context.Context, api *client.Client, nameOrID string) (*fleet.ExecutionView, error) {
	if run, err := Runs.FindRun(ctx, api, nameOrID); run != nil || err != nil {
		return run, err
	}

	runs, err := Unfinished(ctx, api, nameOrID)
	if err != nil {
		return nil, err
	}
	runs = withoutChildren(runs)
	switch len(runs) {
	case 0:
		return nil, nil
	case 1:
		return &runs[0], nil
	}
	return nil, fleet.Errorf(fleet.Conflict, "runbook %s has %d unfinished runs", nameOrID, len(runs)).
		WithHint("choose an ID from: fleet runbook history %s", nameOrID)
}

// withoutChildren omits the runs that another of them started. Under rate control, a child run
// has the same name as its parent.
func withoutChildren(runs []fleet.ExecutionView) []fleet.ExecutionView {
	ids := operator.Map(runs, func(r fleet.ExecutionView) string { return r.ExecutionId })
	hasListedParent := func(r fleet.ExecutionView) bool { return r.Run != nil && slices.Contains(ids, r.Run.Parent) }
	return slices.DeleteFunc(runs, hasListedParent)
}

// HostTargets returns the rate control targets for the hosts that a selector matches now.
func HostTargets(ctx context.Context, api *client.Client, hosts targets.Selector) (_ []fleet.RunbookTarget, notes []string, _ error) {
	s, err := targets.Resolve(ctx, api, hosts)
	if err != nil {
		return nil, nil, err
	}
	return []fleet.RunbookTarget{{Key: "InstanceIds", Values: targets.IDs(s.Nodes)}}, s.Notes, s.Require()
}
