package accesscmd

// This file lists and looks up requests for approval. A request belongs to an execution: a command, a
// runbook run, or a request for temporary access (a lease). A run can start child runs, each with its
// own request.

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/approvals"
)

func approveLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := approvals.Pending(c.Context, api)
	if err != nil {
		return err
	}
	if len(all) == 0 {
		env.Notes([]string{"no requests are waiting for approval"})
	}

	t := display.NewTable("ID", "REQUESTER", "REQUEST", "APPROVALS", "EXPIRES", "YOU CAN ANSWER", "MESSAGE")
	hostName := remoterun.HostNamer(c, api)
	for i := range all {
		v := &all[i]
		a := v.Approval
		if a == nil {
			continue
		}

		can := "yes"
		if a.Obstacle != "" {
			can = "no: " + a.Obstacle
		}
		request := requestText(v) + targetText(v, hostName)
		t.Add(display.ShortRunID(v), string(a.Requester), request, approvalCount(a), display.Date(a.Expires), can, escapeInvisible(a.Message))
	}
	return env.Print(c, cmdenv.Result{Value: fleet.DescribeExecutionsResult{Executions: all}, Names: requestIDs(all), Table: t.Write})
}

func requestIDs(all []fleet.ExecutionView) []string {
	return operator.Map(all, func(v fleet.ExecutionView) string { return v.ExecutionId })
}

// requestText names what an execution asks for.
func requestText(v *fleet.ExecutionView) string {
	var text string
	switch v.Type {
	case fleet.AccessType:
		text = "lease"
	case fleet.RolloutType:
		text = "command"
	default:
		text = "runbook " + v.Name
	}

	forStep := v.Approval != nil && v.Approval.Step > 0 && v.Approval.Step <= len(v.Steps)
	if forStep {
		return text + ", step " + v.Steps[v.Approval.Step-1].Task
	}
	return text + " with role " + v.Role
}

// targetText returns " for TARGET", which distinguishes the child runs of one step, or "" if
// the run has no target.
func targetText(v *fleet.ExecutionView, hostName func(string) string) string {
	if v.Run == nil || v.Run.Target == "" {
		return ""
	}
	return " for " + escapeInvisible(hostName(v.Run.Target))
}

// waitingChildren lists the child runs that await approval under the run named on the command
// line. It returns "" if there are none.
func waitingChildren(c *cli.Context, api *client.Client) string {
	all, _ := approvals.WaitingBelow(c.Context, api, c.Args().First()) // best effort: only adds detail to another message
	if len(all) == 0 {
		return ""
	}
	hostName := remoterun.HostNamer(c, api)
	names := operator.Map(all, func(v fleet.ExecutionView) string {
		return display.ShortRunID(&v) + targetText(&v, hostName)
	})
	return fleet.FewOf(names)
}

func approvalCount(a *fleet.ApprovalView) string {
	if a == nil {
		return ""
	}
	return fmt.Sprintf("%d of %d", a.Approvers.Required-approvals.Missing(a), a.Approvers.Required)
}

// findRequest returns the request named on the command line. On success, its
// Execution.Approval is not nil.
func findRequest(c *cli.Context, api *client.Client) (*approvals.Request, error) {
	r, err := approvals.Get(c.Context, api, c.Args().First())
	if fleet.KindOf(err) == fleet.NotFound {
		return nil, explainMissingApproval(c, api, err)
	}
	if err != nil {
		return r, err
	}
	if r.Execution.Approval != nil {
		return r, nil
	}

	v := &r.Execution
	notAsked := fleet.Errorf(fleet.Conflict, "%s has not asked for an approval; its status is %s", display.ShortRunID(v), v.Status).
		WithHint("list pending requests with: fleet approve")
	return nil, explainMissingApproval(c, api, notAsked)
}

// explainMissingApproval returns an error that names the child runs that wait for approval, since
// the user may have given the ID of their parent. If there are none, it returns cause.
func explainMissingApproval(c *cli.Context, api *client.Client, cause error) error {
	children := waitingChildren(c, api)
	if children == "" {
		return cause
	}
	return fleet.Errorf(fleet.Conflict, "the pending approvals belong to the child runs of %.8s: %s", c.Args().First(), children).
		WithHint("answer each by its own ID; list them with: fleet approve")
}

var requestSource = cmdenv.Source{Key: "requests", Valid: cmdenv.ValidatorFor(fleet.ParseCommandID), Ask: requestCompletions}

func requestCompletions(ctx context.Context, api *client.Client) (all []string, _ error) {
	waiting, err := approvals.Pending(ctx, api)
	for i := range waiting {
		all = append(all, cmdenv.WithDescription(waiting[i].ExecutionId, requestText(&waiting[i])))
	}
	return all, err
}
