package console

// Past and running patch commands, and the installations that the voters run.

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/run"
	"fleet/node/operator/windows"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

const (
	maxPatchCommands = 100
	maxPatchChanges  = 1000
	maxPatchRuns     = 200 // window runs and rollouts searched for installations
)

type patchCommand struct {
	ID, Operation, Status, Comment string
	Sent                           fleet.Instant
	Hosts, Failed                  int
}

type patchCommandList struct {
	Commands []patchCommand
	Limit    int
}

func listPatchCommands(ctx context.Context, c *caller, _ none) (patchCommandList, error) {
	list, err := patching.Commands(ctx, c.api, nil, maxPatchCommands)
	if err != nil {
		return patchCommandList{}, err
	}
	return patchCommandList{Commands: operator.Map(list.Commands, patchCommandOf), Limit: maxPatchCommands}, nil
}

func patchCommandOf(cmd ssm.Command) patchCommand {
	return patchCommand{
		ID:        cmd.CommandId,
		Operation: strings.Join(cmd.Parameters["Operation"], ""),
		Status:    cmp.Or(cmd.StatusDetails, cmd.Status),
		Comment:   cmd.Comment,
		Sent:      fleet.Instant(cmd.RequestedDateTime),
		Hosts:     cmd.TargetCount,
		Failed:    cmd.ErrorCount,
	}
}

type patchChangesRequest struct {
	Host     fleet.NodeID // empty is all
	Commands []string     // empty is all
}

type patchChangeList struct {
	Changes []patchspec.Row
	Limit   int
	Notes   []string
}

func listPatchChanges(ctx context.Context, c *caller, req patchChangesRequest) (patchChangeList, error) {
	h, err := patching.Changes(ctx, c.api, strings.Fields(string(req.Host)), time.Time{}, maxPatchChanges, req.Commands...)
	if err != nil {
		return patchChangeList{}, err
	}
	return patchChangeList{h.Changes, maxPatchChanges, h.Notes()}, nil
}

type patchRolloutList struct {
	Rollouts []fleet.ExecutionView
	Limit    int
	Cut      bool // there may be older ones
}

func listPatchRollouts(ctx context.Context, c *caller, _ none) (patchRolloutList, error) {
	runs, err := windows.Runs.History(ctx, c.api, "", maxPatchRuns)
	cut := len(runs) == maxPatchRuns
	rollouts := slices.DeleteFunc(runs, func(r fleet.ExecutionView) bool { return !patching.IsDetached(r) })
	return patchRolloutList{Rollouts: rollouts, Limit: maxPatchRuns, Cut: cut}, err
}

type patchRolloutRequest struct {
	ID   string
	Page int
}

type patchRollout struct {
	Run     fleet.ExecutionView
	Final   bool
	Hosts   []patchRolloutHost // those that need attention first
	Paging  paging
	Running hostSet
	Waiting hostSet // hosts queued in the current phase
	Notes   []string
}

type patchRolloutHost struct {
	ID, Name, Status, Reason, Command string
	Canary                            bool
}

func (c *caller) findPatchRollout(ctx context.Context, id string) (*fleet.ExecutionView, error) {
	r, err := windows.Runs.FindRun(ctx, c.api, id)
	if err == nil && (r == nil || !patching.IsDetached(*r)) {
		return nil, fleet.Errorf(fleet.NotFound, "no patch rollout has the ID %.40q", id)
	}
	return r, err
}

func showPatchRollout(ctx context.Context, c *caller, req patchRolloutRequest) (patchRollout, error) {
	r, err := c.findPatchRollout(ctx, req.ID)
	if err != nil {
		return patchRollout{}, err
	}

	result := patchRollout{Run: *r, Final: r.Status.Final()}
	var hosts []patchRolloutHost
	var running, waiting []string
	for _, step := range r.Steps {
		if step.CommandId == "" {
			continue
		}
		d, err := run.Describe(ctx, c.api, step.CommandId)
		if err != nil { // a command can expire before its run
			result.Notes = append(result.Notes, "some hosts are not listed: "+err.Error())
			continue
		}

		for _, i := range d.CommandInvocations {
			name := cmp.Or(i.InstanceName, i.InstanceId)
			hosts = append(hosts, patchRolloutHost{
				ID:      i.InstanceId,
				Name:    name,
				Status:  cmp.Or(i.StatusDetails, i.Status),
				Reason:  i.TraceOutput,
				Command: i.CommandId,
				Canary:  step.Canaries,
			})
			switch i.Status {
			case "InProgress":
				running = append(running, name)
			case "Pending", "Delayed":
				waiting = append(waiting, name)
			}
		}
	}

	// Any other status needs attention. It has the index -1, and so comes first.
	last := []string{"InProgress", "Delayed", "Pending", "Terminated", "Success"}
	slices.SortFunc(hosts, func(a, b patchRolloutHost) int {
		return cmp.Or(
			slices.Index(last, a.Status)-slices.Index(last, b.Status),
			nodeset.Compare(a.Name, b.Name),
			strings.Compare(a.ID, b.ID),
		)
	})

	result.Hosts, result.Paging = pageOf(hosts, req.Page, pageSize)
	result.Running = foldPatchHosts(running)
	result.Waiting = foldPatchHosts(waiting)
	return result, nil
}

func stopPatchRollout(ctx context.Context, c *caller, req patchRolloutRequest) (none, error) {
	r, err := c.findPatchRollout(ctx, req.ID)
	if err != nil {
		return none{}, err
	}
	_, err = windows.Stop(ctx, c.api, r.ExecutionId)
	return none{}, err
}
