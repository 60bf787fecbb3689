package accesscmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/accessterms"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/approvals"
	"fleet/node/operator/credentials"
	"fleet/node/operator/executions"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

func accessRequestCommands(env *cmdenv.Env) []*cli.Command {
	return []*cli.Command{
		env.Leaf(&cli.Command{
			Name: "request", ArgsUsage: "ROLE", Usage: "ask the approvers of a role for a temporary lease",
			Description: `Generates a key, asks for a lease with one of your roles that has approvers, and waits
for their answer. The lease starts with the last approval. A request expires after 24
hours. After single sign-on, the lease ends with your login at the latest.

The credential is saved first, as the context ROLE@FLEET or in --new FILE, and works once
the request is approved. Your current context does not change. After --detach or Ctrl-C,
repeat the command to wait again. Once the request or lease has ended, or the lease is
suspended, repeating it makes a new request with a new key.

To have a single command approved instead, use "fleet run --request ROLE".

Examples:
  fleet access request db-admin --until 2h --reason 'restore the orders table'
  fleet shell db1 --context db-admin@acme
  fleet access request deployer --until 30m --reason 'release 1.4' --new deploy.credential

Exit codes: 0 approved or detached, 1 denied, expired, failed or wait interrupted,
3 no quorum, 4 permission denied, 64 usage error`,
			Flags: cmdenv.Flags([]cli.Flag{
				cmdenv.Opt.Until.Define("end the lease `DURATION` after the approval, such as 30m or 2h (required)"),
				remoterun.Opt.Reason.Define("`TEXT` that tells the approvers why (required)"),
				opt.New.Define("write the credential to `FILE` instead of a context"),
				remoterun.Opt.Detach.Define("print the ID of the request and do not wait"),
			}, cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
		}, cmdenv.OneArg, accessRequest),
		env.Leaf(&cli.Command{
			Name: "ls", Aliases: []string{"list"}, Usage: "list your requests for roles",
			Description: `Lists your requests for leases, commands and runbooks, newest first. TIME is that of the
approval, or else of the request. "fleet approve" lists the requests of others, and
"fleet approve ID --show" prints one with its answers.

Example:
  fleet access ls` + cmdenv.RequestExits,
			Flags: cmdenv.ReadFlags(),
		}, cmdenv.NoArgs, cmdenv.Connected(accessLs)),
		env.Leaf(&cli.Command{
			Name: "withdraw", Aliases: []string{"rm"}, ArgsUsage: "REQUEST", Usage: "withdraw a request that is waiting",
			Description: `A request that has ended without its approval is not an error. To give up a lease that
was approved, use "fleet lease rm".

Example:
  fleet access withdraw 3f2a91c4` + cmdenv.RequestExits,
			Flags: cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
		}, cmdenv.OneArg, cmdenv.Connected(accessWithdraw)),
	}
}

func accessTerms(c *cli.Context) (t approvals.Terms, err error) {
	t.Role = c.Args().First()
	if err := policy.CheckName(t.Role); err != nil {
		return t, err
	}

	t.Duration, err = cmdenv.Opt.Until.Duration(c)
	switch {
	case err != nil:
		return t, err
	case t.Duration == 0:
		return t, cmdenv.Usagef("--until is required").WithHint("for example --until 2h")
	case t.Duration < time.Second || t.Duration > entry.MaxLeaseLife:
		return t, cmdenv.Usagef("invalid --until %s: expected 1s to %s", cmdenv.Opt.Until.Get(c), display.Short(entry.MaxLeaseLife))
	case opt.New.Get(c) == "-":
		return t, cmdenv.Usagef("--new requires a file name: the key is saved before the request is made")
	}

	t.Reason, err = remoterun.RequestReason(c)
	return t, err
}

// accessCredential returns where the credential of a request goes, and the flag that selects it.
// For a context, it also prepares the credential directory.
func accessCredential(env *cmdenv.Env, c *cli.Context, api *client.Client, role string) (path, flag string, err error) {
	if path := opt.New.Get(c); path != "" {
		return path, "--credential " + path, nil
	}

	dir := env.Store()
	name := role + "@" + api.FleetName()
	if dir == "" || credentials.CheckName(name) != nil {
		return "", "", cmdenv.Usagef("cannot save the credential as the context %s", name).WithHint("choose a file with --new FILE")
	}

	// A single context is the implicit default. Keep it the default when a second one is added.
	if all, _ := dir.Contexts(); len(all) == 1 && all[0] != name {
		if err := dir.Use(all[0]); err != nil {
			return "", "", err
		}
	}
	return dir.Path(name), "--context " + name, os.MkdirAll(string(dir), 0o700)
}

func accessRequest(env *cmdenv.Env, c *cli.Context) error {
	terms, err := accessTerms(c)
	if err != nil {
		return err
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	path, flag, err := accessCredential(env, c, api, terms.Role)
	if err != nil {
		return err
	}
	id, name, err := approvals.RequestAccessFile(c.Context, api, terms, path)
	if err != nil {
		return err
	}

	// The identity is needed only for a note, so a failure is ignored.
	var who fleet.GetCallerIdentityResult
	err = ops.GetCallerIdentity.Call(c.Context, api, fleet.GetCallerIdentityRequest{}, &who)
	if err == nil && who.Login != nil {
		env.Notes([]string{"the lease ends with your login at the latest: on " + display.Date(who.Until)})
	}
	if remoterun.Opt.Detach.Get(c) {
		env.Say("once the request is approved, use the lease with " + flag)
		return remoterun.PrintRequestID(env, c, id)
	}

	request, err := remoterun.AwaitApproval(env, c, api, id)
	if request == nil {
		// The wait was interrupted. The request may still be approved, so keep its key.
		env.Say("once it is approved, use the lease with " + flag)
		return err
	}

	// A request that ended without a lease leaves a useless key.
	if err != nil {
		return errors.Join(err, os.Remove(path))
	}
	if request.Status != fleet.ExecutionSuccess {
		return errors.Join(approvals.Ended(request), os.Remove(path))
	}
	return printApprovedLease(env, c, api, name, flag)
}

// printApprovedLease prints the lease of an approved request, and the flag that selects its
// credential. It fails if the lease is not active.
func printApprovedLease(env *cmdenv.Env, c *cli.Context, api *client.Client, name fleet.OperatorName, flag string) error {
	l, err := access.FindLease(c.Context, api, string(name))
	if err != nil {
		return err
	}
	if l.Status != fleet.LeaseActive {
		message := fmt.Sprintf("the request was approved, but lease %s is %s: %s", l.Name, l.Status, l.Reason)
		return fleet.Errorf(fleet.Other, "%s", strings.TrimSuffix(message, ": ")).
			WithHint("repeat the command to make a new request")
	}

	summary := fmt.Sprintf("lease %s %s, until %s", l.Name, accessterms.HeldText(l.May, l.Roles), display.Date(l.Until))
	return env.Print(c, cmdenv.Result{Value: fleet.CreateLeaseResult{Lease: *l}, Names: []string{string(l.Name)}, Table: func(w io.Writer) {
		fmt.Fprintln(w, display.EscapeCell(summary))
		fmt.Fprintln(w, display.EscapeCell("use it with "+flag))
	}})
}

func accessLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := approvals.Own(c.Context, api)
	if err != nil {
		return err
	}
	leases, err := access.Leases(c.Context, api, fleet.DescribeLeasesRequest{Ended: true})
	if err != nil {
		return err
	}

	head := []string{"ID", "TIME", "REQUEST", "STATUS", "APPROVALS", "LEASE", "REASON"}
	showComments := slices.ContainsFunc(all, func(v fleet.ExecutionView) bool { return denialComment(&v) != "" })
	if showComments {
		head = append(head, "COMMENT")
	}

	t := display.NewTable(head...)
	for i := range all {
		v := &all[i]
		reason := ""
		if v.Approval != nil {
			reason = escapeInvisible(v.Approval.Message)
		}
		row := []string{
			display.ShortRunID(v), display.Date(v.Due), requestText(v), requestStatus(v, leases), approvalCount(v.Approval), v.Lease, reason,
		}
		if showComments {
			row = append(row, escapeInvisible(denialComment(v)))
		}
		t.Add(row...)
	}
	return env.Print(c, cmdenv.Result{Value: fleet.DescribeExecutionsResult{Executions: all}, Names: requestIDs(all), Table: t.Write})
}

func denialComment(v *fleet.ExecutionView) string {
	if denial := approvals.Denial(v.Approval); denial != nil {
		return denial.Comment
	}
	return ""
}

// requestStatus describes the status of a request, or of the resulting lease.
func requestStatus(v *fleet.ExecutionView, leases []fleet.LeaseView) string {
	if denial := approvals.Denial(v.Approval); denial != nil {
		return "Denied by " + string(denial.Person)
	}

	i := slices.IndexFunc(leases, func(l fleet.LeaseView) bool { return l.Request == v.ExecutionId })
	switch {
	case i >= 0 && leases[i].Status == fleet.LeaseActive:
		return "Approved, active until " + display.Date(leases[i].Until)
	case i >= 0:
		return "Approved, lease " + leases[i].Status
	case v.Type == fleet.AccessType && v.Status == fleet.ExecutionSuccess: // ended leases are deleted
		return "Approved, lease ended"
	case v.Status == fleet.ExecutionFailed && v.Reason != "":
		return "Failed: " + escapeInvisible(v.Reason)
	}
	return string(v.Status)
}

func accessWithdraw(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	r, err := approvals.Get(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}

	v := &r.Execution
	if v.Role == "" {
		return fleet.Errorf(fleet.NotFound, "%s is not a request for a role", display.ShortRunID(v)).
			WithHint("list yours with: fleet access ls")
	}
	if refusal := approvals.Refusal(v); refusal != nil {
		env.Say("nothing to do: " + refusal.Error())
		return nil
	}
	if len(v.Steps) > 0 || approvals.Approved(v) {
		return errAlreadyApproved(v)
	}

	if err := approvals.Withdraw(c.Context, api, v.ExecutionId); err != nil {
		return err
	}

	// Check the outcome: the final approval may have been committed before the withdrawal.
	if v, err = executions.Wait(c.Context, api, v.ExecutionId, func(*fleet.ExecutionView, error) {}); err != nil {
		return err
	}
	if approvals.Approved(v) {
		return errAlreadyApproved(v)
	}
	env.Say("withdrew request " + display.ShortRunID(v))
	return nil
}
