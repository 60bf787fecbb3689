package accesscmd

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/operator/approvals"
)

// digestPrefix matches a digest prefix long enough to make finding a second approval subject
// with the same prefix infeasible.
var digestPrefix = cmdenv.OnFirstUse(`^[0-9a-f]{16,64}$`)

// ApproveCommand returns "fleet approve".
func ApproveCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(requestSource.Complete, "REQUEST")
	return cmdenv.Interruptible(env.Leaf(&cli.Command{
		Name: "approve", Category: cmdenv.CategoryDaily, ArgsUsage: "[REQUEST]", Usage: "list, review and approve requests",
		Description: `Without an ID, lists the requests that wait, and whether you can answer them.

With an ID or its first 8 characters, prints everything that the approval permits and
asks for confirmation. Invisible characters are shown as <U+XXXX>. You sign the digest
of what is printed: if any of it changes before the last approval, yours lapses.

Without a terminal, review with --show and approve with --digest. --yes approves whatever
waits at that moment, which in a runbook can be a later step.

You cannot approve your own request. A lease counts as its issuer. Approving again, or
after the others have, is not an error.

Examples:
  fleet approve
  fleet approve 3f2a91c4 --comment 'checked the backup'
  fleet approve 3f2a91c4 --show
  fleet approve 3f2a91c4 --digest 9b1de0c47a55f203` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Show.Define("print the request without answering it"),
			opt.Digest.Define("approve without a prompt if the digest starts with `TEXT`, at least 16 hexadecimal digits"),
			opt.Comment.Define("`TEXT` to store with your answer"),
		}, cmdenv.YesFlag("approve without a prompt"), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.OptionalArg, approve))
}

func typedDigest(c *cli.Context) string {
	return strings.ToLower(strings.TrimSpace(opt.Digest.Get(c)))
}

func approve(env *cmdenv.Env, c *cli.Context) error {
	if err := checkApproveFlags(c); err != nil {
		return err
	}
	if c.NArg() == 0 {
		return cmdenv.Connected(approveLs)(env, c)
	}
	return cmdenv.Connected(approveOne)(env, c)
}

// checkApproveFlags reports usage errors before the client connects.
func checkApproveFlags(c *cli.Context) error {
	for _, flag := range flagdef.Names(opt.Show, opt.Digest, opt.Comment, cmdenv.Opt.Yes) {
		if !c.IsSet(flag) {
			continue
		}
		switch {
		case c.NArg() == 0:
			return cmdenv.Usagef("--%s requires the ID of a request", flag).WithHint("list pending requests with: fleet approve")
		case flag != "show" && opt.Show.Get(c):
			return cmdenv.Usagef("--%s cannot be used with --show, which only prints the request", flag)
		}
	}

	if opt.Digest.IsSet(c) && !digestPrefix().MatchString(typedDigest(c)) {
		return cmdenv.Usagef("invalid --digest %.80q: expected 16 to 64 hexadecimal digits", opt.Digest.Get(c)).
			WithHint("--show prints the digest")
	}
	return nil
}

func approveOne(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	r, err := findRequest(c, api)
	if err != nil {
		return err
	}
	v := &r.Execution
	if opt.Show.Get(c) {
		table := func(w io.Writer) { writeRequest(w, r) }
		return env.Print(c, cmdenv.Result{Value: r, Names: []string{v.ExecutionId}, Table: table})
	}

	if err := approvals.Refusal(v); err != nil {
		return err
	}

	// A run that does not wait itself may have child runs that do. Name them after the outcome.
	var children string
	if !v.Approval.Waiting && !v.Status.Final() {
		children = waitingChildren(c, api)
	}
	err = approveIfNeeded(env, c, api, r)
	if children != "" {
		env.Notes([]string{"its child runs wait for approval: " + children})
	}
	return err
}

// approveIfNeeded has the user review and approve a request, unless it already has their approval
// or all that it needs.
func approveIfNeeded(env *cmdenv.Env, c *cli.Context, api *client.Client, r *approvals.Request) error {
	if err := checkApprovable(r, typedDigest(c)); err != nil {
		return err
	}

	v := &r.Execution
	a := v.Approval
	already, err := approvals.HasApproved(c.Context, api, a)
	switch {
	case err != nil:
		return err
	case already:
		env.Say(fmt.Sprintf("nothing to do: you have already approved %s; %s", display.ShortRunID(v), missingText(approvals.Missing(a))))
	case !a.Waiting:
		env.Say(fmt.Sprintf("nothing to do: %s already has all its approvals", display.ShortRunID(v)))
	default:
		if err := review(env, c, r); err != nil {
			return err
		}
		if err := sendApproval(env, c, api, r); err != nil {
			return err
		}
	}

	// The messages above replace the table. Only the other formats have more to print.
	return env.Print(c, cmdenv.Result{Value: r, Names: []string{v.ExecutionId}, Table: func(io.Writer) {}})
}

// checkApprovable accepts a request that is already approved, or that is waiting with a subject
// whose digest starts with prefix.
func checkApprovable(r *approvals.Request, prefix string) error {
	v := &r.Execution
	id := display.ShortRunID(v)
	if !v.Approval.Waiting {
		if approvals.Approved(v) {
			return nil
		}
		return fleet.Errorf(fleet.Conflict, "request %s no longer waits for approval; its status is %s", id, v.Status)
	}

	if r.Subject == nil {
		reason := cmdenv.FirstOf(v.Approval.Obstacle, "the voter did not send it")
		return fleet.Errorf(fleet.Denied, "cannot show what request %s would permit: %s", id, reason)
	}
	if !strings.HasPrefix(r.Digest, prefix) {
		return fleet.Errorf(fleet.Conflict, "not approved: request %s does not have that digest, so it may have changed", id).
			WithHint("review it again with: fleet approve %s --show", id)
	}
	return nil
}

// sendApproval approves r, refreshes r.Execution, and reports how many approvals are still missing.
func sendApproval(env *cmdenv.Env, c *cli.Context, api *client.Client, r *approvals.Request) error {
	id := r.Execution.ExecutionId
	before := r.Execution.Approval
	if err := approvals.Approve(c.Context, api, id, r.Subject.Step, r.Digest, opt.Comment.Get(c)); err != nil {
		return err
	}

	// The approval has succeeded. Read the request again for the current count of missing
	// approvals, and fall back to an estimate if the read fails or the run has moved to a later
	// step.
	missing := max(0, approvals.Missing(before)-1)
	after, err := approvals.Get(c.Context, api, id)
	sameStep := err == nil && after.Execution.Approval != nil && after.Execution.Approval.Step == before.Step
	if sameStep {
		r.Execution = after.Execution
		missing = approvals.Missing(after.Execution.Approval)
	}
	env.Say(fmt.Sprintf("approved %s; %s", display.ShortRunID(&r.Execution), missingText(missing)))
	return nil
}

// review prints a request and asks for confirmation, unless --yes or --digest is set.
func review(env *cmdenv.Env, c *cli.Context, r *approvals.Request) error {
	confirmed := cmdenv.Opt.Yes.Get(c) || opt.Digest.IsSet(c)
	prompts := !confirmed && env.InTTY
	asTable := cmdenv.Opt.Output.Get(c) == cmdenv.FormTable
	switch {
	case prompts && (!env.OutTTY || !asTable):
		// The user must see the request before answering, even if stdout goes to a program.
		writeRequest(env.Err, r)
	case asTable:
		writeRequest(env.Out, r)
	}

	id := display.ShortRunID(&r.Execution)
	obstacle := r.Execution.Approval.Obstacle
	switch {
	case confirmed: // skip the local check, so that the voters record a denied attempt
		return nil
	case obstacle != "":
		return fleet.Errorf(fleet.Denied, "you cannot answer request %s: %s", id, obstacle)
	case !env.InTTY:
		return cmdenv.Usagef("confirmation required, and stdin is not a terminal").
			WithHint("to approve exactly this: fleet approve %s --digest %.16s", id, r.Digest)
	}
	return env.Confirm(fmt.Sprintf("Approve request %s by %s?", id, escapeInvisible(string(r.Subject.Requester))))
}

func missingText(missing int) string {
	if missing == 0 {
		return "it has all its approvals"
	}
	return "it needs " + display.Count(missing, "more approval")
}
