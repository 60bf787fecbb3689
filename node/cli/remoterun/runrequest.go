package remoterun

// Commands that run with a role once its approvers agree.

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/approvals"
	"fleet/node/operator/rollout"
	"fleet/node/operator/run"
	"fleet/node/spec/policy"
)

// RequestRoleFlags returns --request and --reason.
func RequestRoleFlags() []cli.Flag {
	return []cli.Flag{
		Opt.Request.Define("wait for the approvers of your role `ROLE`, then run with its permissions"),
		Opt.Reason.Define("`TEXT` that tells the approvers why (required with --request)"),
	}
}

// RequestedRole reads RequestRoleFlags. It rejects the flags that a request cannot carry.
func RequestedRole(c *cli.Context, unsupported ...string) (role, reason string, err error) {
	if !Opt.Request.IsSet(c) {
		if Opt.Reason.IsSet(c) {
			err = cmdenv.Usagef("--reason requires --request ROLE")
		}
		return "", "", err
	}

	for _, flag := range unsupported {
		if c.IsSet(flag) {
			return "", "", cmdenv.Usagef("--%s cannot be used with --request", flag).WithHint("ask for a lease instead: fleet access request ROLE")
		}
	}

	if err := policy.CheckName(Opt.Request.Get(c)); err != nil {
		return "", "", err
	}
	reason, err = RequestReason(c)
	return Opt.Request.Get(c), reason, err
}

// RequestRun hands a bound command to the voters, and shows its results once it is approved.
func RequestRun(env *cmdenv.Env, c *cli.Context, api *client.Client, command *run.Command, role, reason string) error {
	if err := checkQuiet(env, c, len(command.Nodes)); err != nil {
		return err
	}
	task, err := command.Task(c.Context, api)
	if err != nil {
		return err
	}
	if Opt.DeliverWithin.IsSet(c) {
		within, _ := Opt.DeliverWithin.Duration(c) // runOptions has checked it
		task.DeliverWithin = within.String()
	}

	if err := env.ConfirmMany(c, len(command.Nodes)); err != nil {
		return err
	}
	id, err := rollout.Request(c.Context, api, task, role, reason)
	if err != nil {
		return err
	}
	if Opt.Detach.Get(c) {
		env.Say(fmt.Sprintf("wait for the results: fleet window attach %.8s", id))
		return PrintRequestID(env, c, id)
	}

	if _, err := AwaitApproval(env, c, api, id); err != nil {
		return err
	}
	sent, err := approvals.Command(c.Context, api, id)
	if err != nil {
		env.Say(fmt.Sprintf("request %.8s was approved; see its state with: fleet window show %.8[1]s", id))
		return err
	}

	a := NewAnswers(sent)
	a.sent = true
	a.expectHosts(command.Nodes)
	return Follow(env, c, api, a)
}

// RequestReason reads --reason.
func RequestReason(c *cli.Context) (string, error) {
	reason := strings.TrimSpace(Opt.Reason.Get(c))
	if reason == "" {
		return "", cmdenv.Usagef("--reason is required").WithHint("tell the approvers why, for example --reason 'restore the orders table'")
	}
	if err := operator.CheckText(reason); err != nil {
		return "", cmdenv.Usagef("invalid --reason: %s", err)
	}
	return reason, nil
}

// PrintRequestID prints the ID of a request that the client does not wait for, and how to approve it.
func PrintRequestID(env *cmdenv.Env, c *cli.Context, id string) error {
	env.Say(fmt.Sprintf("approvers answer with: fleet approve %.8s", id))
	return PrintStarted(env, c, id)
}

// AwaitApproval waits for a request's approvers and shows the progress. If the request is
// refused, it returns both the execution and an error. If the wait is interrupted, the
// execution is nil.
func AwaitApproval(env *cmdenv.Env, c *cli.Context, api *client.Client, id string) (*fleet.ExecutionView, error) {
	log := ProgressLog{Env: env, Last: map[string]string{}}
	request := fmt.Sprintf("request %.8s", id)

	v, err := approvals.Wait(c.Context, api, id, func(v *fleet.ExecutionView, err error) {
		if err != nil {
			log.Run(nil, err, nil)
			return
		}
		if a := v.Approval; a != nil && a.Waiting && approvals.Missing(a) > 0 {
			log.Report(request, approvalProgress(a))
			log.Report("approvers answer with", fmt.Sprintf("fleet approve %.8s", id))
		}
	})
	if err != nil {
		env.Say(fmt.Sprintf("%s was not withdrawn; check it with: fleet access ls, or end it with: fleet access withdraw %.8s", request, id))
		return nil, err
	}
	return v, approvals.Refusal(v)
}

// approvalProgress describes who can approve a request, and the answers so far.
func approvalProgress(a *fleet.ApprovalView) string {
	text := "waiting for the approval of " + approvals.Who(&a.Approvers)
	for _, answer := range a.Answers {
		if answer.Lapsed != "" {
			text += fmt.Sprintf("; the answer of %s lapsed (%s)", answer.Person, answer.Lapsed)
		} else if answer.Approved {
			text += fmt.Sprintf("; %s approved", answer.Person)
		}
	}
	return text
}
