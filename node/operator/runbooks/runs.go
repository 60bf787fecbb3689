package runbooks

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator"
	"fleet/node/operator/executions"
	"fleet/node/operator/targets"
	"fleet/node/spec/runbook"
	"fleet/node/spec/window"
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

// Stop stops a run, and returns its state from before. It does nothing if the run has ended.
func Stop(ctx context.Context, api *client.Client, id string) (*fleet.ExecutionView, error) {
	run, err := Find(ctx, api, id)
	if err == nil {
		_, err = executions.Stop(ctx, api, run)
	}
	return run, err
}

// ForceStop is like Stop, but also cancels or skips onCancel and cleanup steps.
func ForceStop(ctx context.Context, api *client.Client, id string) (*fleet.ExecutionView, error) {
	run, err := Find(ctx, api, id)
	if err == nil && !run.Status.Final() {
		_, err = api.SignalExecution(ctx, fleet.SignalExecutionRequest{Action: fleet.SignalForceStop, ExecutionId: run.ExecutionId})
	}
	return run, err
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

	// The search is breadth-first: the loop appends the children that have unfinished runs of their own.
	parents := []string{run.ExecutionId}
	for i := 0; i < min(len(parents), maxRequests); i++ {
		children, _ := Children(ctx, api, parents[i]) // the result is only a hint
		for _, child := range children {
			switch {
			case child.Status.Final():
				continue
			case child.Approval != nil && child.Approval.Waiting:
				commands = append(commands, fmt.Sprintf("fleet approve %.8s", child.ExecutionId))
			case PausedAt(&child) > 0:
				commands = append(commands, fmt.Sprintf("fleet runbook continue %.8s", child.ExecutionId))
			case slices.ContainsFunc(child.Steps, waitsForChildRuns):
				parents = append(parents, child.ExecutionId)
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
	all := operator.Map(runs, func(r fleet.ExecutionView) string { return r.ExecutionId })
	return slices.DeleteFunc(runs, func(r fleet.ExecutionView) bool { return r.Run != nil && slices.Contains(all, r.Run.Parent) })
}

// StopAll stops the runs of some runbooks, including those that start meanwhile, and waits until
// they have ended. It fails if their cleanup does. report receives each run when it is stopped
// and when it has ended.
func StopAll(ctx context.Context, api *client.Client, names []string, report func(*fleet.ExecutionView)) error {
	stopped, err := stopAndWait(ctx, api, names, report)
	if err != nil {
		return err
	}

	var failure error // does not end the loop, so that every run is reported
	for _, id := range stopped {
		ended, err := Find(ctx, api, id)
		if err != nil {
			return err
		}
		report(ended)
		if len(ended.Steps) == 0 {
			continue
		}

		last := &ended.Steps[len(ended.Steps)-1]
		if last.Cleanup && last.Status != fleet.ExecutionSuccess && last.Status != fleet.ExecutionCancelled {
			failure = fleet.Errorf(fleet.Conflict, "step %s of run %.8s failed to clean up, so nothing was deleted", last.Task, id).
				WithHint("check its hosts, and then repeat the command")
		}
	}
	return failure
}

// stopAndWait stops the runs of some runbooks until none is unfinished, and returns their IDs.
func stopAndWait(ctx context.Context, api *client.Client, names []string, report func(*fleet.ExecutionView)) (stopped []string, _ error) {
	for {
		open, err := listUnfinishedRuns(ctx, api, names)
		switch {
		case err != nil && len(stopped) > 0 && executions.Transient(err):
			// Once a run has been stopped, wait out an outage to learn how it ended.
		case err != nil:
			return nil, err
		case len(open) == 0:
			return stopped, nil
		}

		for i := range open {
			if slices.Contains(stopped, open[i].ExecutionId) {
				continue
			}
			if _, err := executions.Stop(ctx, api, &open[i]); err != nil {
				return nil, err
			}
			stopped = append(stopped, open[i].ExecutionId)
			report(&open[i])
		}

		if !sleep.For(ctx, time.Second/4) {
			return nil, context.Cause(ctx)
		}
	}
}

func listUnfinishedRuns(ctx context.Context, api *client.Client, names []string) (open []fleet.ExecutionView, _ error) {
	for _, name := range names {
		if err := window.CheckName(name); err != nil { // an empty name would match all
			return nil, err
		}
		runs, err := Unfinished(ctx, api, name)
		if err != nil && fleet.KindOf(err) != fleet.NotFound {
			return nil, err
		}
		open = append(open, runs...)
	}
	return withoutChildren(open), nil
}

// HostTargets returns the rate control targets for the hosts that a selector matches now.
func HostTargets(ctx context.Context, api *client.Client, hosts targets.Selector) (_ []fleet.RunbookTarget, notes []string, _ error) {
	s, err := targets.Resolve(ctx, api, hosts)
	if err != nil {
		return nil, nil, err
	}
	return []fleet.RunbookTarget{{Key: "InstanceIds", Values: targets.IDs(s.Nodes)}}, s.Notes, s.Require()
}
