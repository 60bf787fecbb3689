package accesscmd

// This file implements "fleet deny", which rejects a request that waits for approval.

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/approvals"
)

// DenyCommand returns "fleet deny".
func DenyCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "deny", Category: cmdenv.CategoryDaily, ArgsUsage: "REQUEST", Usage: "deny a request for approval",
		Description: `One denial is final, even if others have approved. Denying a request that was already
denied, withdrawn or has expired is not an error. "fleet approve" lists the requests.

Example:
  fleet deny 3f2a91c4 --comment 'not during the sale'` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{opt.Comment.Define("`TEXT` to show to the requester")}, cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.OneArg, cmdenv.Connected(deny))
}

func deny(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	r, err := findRequest(c, api)
	if err != nil {
		return err
	}

	v := &r.Execution
	a := v.Approval
	if refusal := approvals.Refusal(v); refusal != nil {
		env.Say("nothing to do: " + refusal.Error())
		return nil
	}
	if approvals.Approved(v) {
		return errAlreadyApproved(v)
	}

	if err := approvals.Deny(c.Context, api, v.ExecutionId, a.Step, opt.Comment.Get(c)); err != nil {
		return err
	}
	env.Say(fmt.Sprintf("denied %s, which had %s approvals", display.ShortRunID(v), approvalCount(a)))
	return nil
}

// errAlreadyApproved returns the error for denying or withdrawing a request that is already approved.
func errAlreadyApproved(v *fleet.ExecutionView) error {
	late := fleet.Errorf(fleet.Conflict, "request %s is already approved; its status is %s", display.ShortRunID(v), v.Status)
	switch {
	case v.Type == fleet.AccessType:
		return late.WithHint("revoke its lease with: fleet lease rm %s", v.Lease)
	case v.Status.Final():
		return late
	case v.Type == fleet.RunbookType:
		return late.WithHint("stop it with: fleet runbook stop %s", display.ShortRunID(v))
	}
	return late.WithHint("stop it with: fleet window stop %s", display.ShortRunID(v))
}
