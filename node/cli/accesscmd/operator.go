package accesscmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/accessterms"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/trust/ops"
)

// OperatorCommand returns "fleet operator".
func OperatorCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(operatorSource.Complete, "OPERATOR", "operator NAME")
	env.Offer(cmdenv.OneOf(), "operator add *") // a new name has no completions
	env.Offer(cmdenv.OneOf(access.Grantable()...), "OPERATION")
	return &cli.Command{
		Name: "operator", Aliases: []string{"operators"}, Category: cmdenv.CategoryNouns, Usage: "manage operators and their permissions",
		Subcommands: []*cli.Command{
			operatorLsCommand(env),
			operatorAddCommand(env),
			operatorPutCommand(env),
			operatorRmCommand(env),
		},
	}
}

func operatorLsCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list operators and their permissions",
		Description: `List operators and service accounts. The ROLES column appears if any of them has a
role. If your roles have limits, you see only yourself and those you can manage.

Examples:
  fleet operator ls
  fleet operator ls --former` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{opt.Former.Define("list former operators instead")},
			cmdenv.ReadFlags()),
	}, cmdenv.NoArgs, cmdenv.Connected(operatorLs))
}

func operatorLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := access.ListOperators(c.Context, api)
	if err != nil {
		return err
	}

	list := all.Operators
	if opt.Former.Get(c) {
		list = all.Former
	}
	names := operator.Map(list, func(o fleet.OperatorView) string { return string(o.Name) })
	return env.Print(c, cmdenv.Result{Value: all, Names: names, Table: func(w io.Writer) {
		writeOperators(w, env.FleetNow(api), list, opt.Former.Get(c))
	}})
}

// writeOperators writes the table of operators. UNTIL and ROLES appear only if some operator has them.
func writeOperators(w io.Writer, now time.Time, list []fleet.OperatorView, former bool) {
	anyExpires := slices.ContainsFunc(list, func(o fleet.OperatorView) bool { return o.Until != 0 })
	showRoles := slices.ContainsFunc(list, func(o fleet.OperatorView) bool { return len(o.Roles) > 0 })

	head := []string{"NAME", "MAY", "SINCE"}
	switch {
	case former:
		head = append(head, "ENDED")
	case anyExpires:
		head = append(head, "UNTIL")
	}
	head = append(head, "KEY")
	if showRoles {
		head = append(head, "ROLES")
	}

	t := display.NewTable(head...)
	for _, o := range list {
		row := []string{string(o.Name), accessterms.GrantText(o.May), display.Date(o.Created)}
		switch {
		case former:
			row = append(row, display.Date(o.Ended))
		case o.Until != 0 && o.Until.Nanos() <= now.UnixNano():
			row = append(row, "ended "+display.Date(o.Until))
		case anyExpires:
			row = append(row, display.Date(o.Until))
		}

		key := strings.Join(o.Keys, " ")
		if o.Service {
			key = "service-account"
		}
		row = append(row, key)
		if showRoles {
			row = append(row, strings.Join(o.Roles, " "))
		}
		t.Add(row...)
	}
	t.Write(w)
}

func operatorPutCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "put", ArgsUsage: "NAME", Usage: "change an operator's permissions or expiry",
		Description: `--role, --may or --admin replaces all of the operator's roles and permissions. Without
them, only the expiry changes. Their commands and anything they created are kept, but
their leases, grants and backup schedules work only while they have the permissions.

Examples:
  fleet operator put oncall --role patcher --role auditor
  fleet operator put ci --may SendCommand,CancelCommand
  fleet operator put kim --may StartSession:deploy
  fleet operator put kim --until 2027-03-31
  fleet operator put kim --until never

Exit codes: 0 success or no change needed, 1 request failed, 3 no quorum,
4 permission denied, 64 usage error`,
		Flags: cmdenv.Flags(accessterms.PermissionFlags("expire the permissions after `DATE`, such as 2027-03-31, friday or 30d; \"never\" removes the expiry"),
			cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.OneArg, cmdenv.WithFormatCheck(operatorPut))
}

func operatorPut(env *cmdenv.Env, c *cli.Context) error {
	name, err := fleet.ParseOperatorName(c.Args().First())
	if err != nil {
		return cmdenv.Usagef("%s", err)
	}

	req := fleet.PutOperatorRequest{Name: string(name)}
	if req.May, req.Roles, err = accessterms.ReadPermissions(c); err != nil {
		return err
	}
	removesExpiry := strings.EqualFold(cmdenv.Opt.Until.Get(c), "never")
	if !removesExpiry {
		if req.Until, err = cmdenv.ReadUntilFlag(c, env.Now()); err != nil {
			return err
		}
	}
	if len(req.May)+len(req.Roles) == 0 && !cmdenv.Opt.Until.IsSet(c) {
		return cmdenv.Usagef("no change specified").WithHint("use --role NAME, --may OPERATION,..., --admin or --until DATE")
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	if !removesExpiry {
		if req.Until, err = cmdenv.ReadExpiryFlag(c, env, api); err != nil {
			return err
		}
	}
	made, revoked, err := access.Update(c.Context, api, req, removesExpiry)
	if err != nil {
		return err
	}

	if len(made.Operator.Roles) > 0 {
		warnOfUncappedRoles(env, c, api, name)
	}
	if len(revoked) > 0 {
		what := "permissions revoked from %s: %s\n"
		if len(req.Roles) > 0 {
			what = "the roles of %s replace: %s\n"
		}
		fmt.Fprintf(env.Err, what, display.EscapeCell(string(name)), display.EscapeCell(accessterms.GrantText(revoked)))
		env.WarningLines(access.SurvivingTokens(c.Context, api, name, revoked))
	}

	const noCredentialFile = ""
	return printPermissions(env, c, made, noCredentialFile)
}

// warnOfUncappedRoles warns if an operator keeps a role for longer than its maximum duration, which
// limits only leases and logins.
func warnOfUncappedRoles(env *cmdenv.Env, c *cli.Context, api *client.Client, name fleet.OperatorName) {
	const anyRole = ""
	env.WarningLines(access.Uncapped(c.Context, api, anyRole, name))
}

// printPermissions prints an operator's current permissions. path is the new credential file, if any.
func printPermissions(env *cmdenv.Env, c *cli.Context, made *fleet.CreateOperatorResult, path string) error {
	o := made.Operator
	return env.Print(c, cmdenv.Result{Value: made, Names: []string{string(o.Name)}, Table: func(w io.Writer) {
		end := ""
		if o.Until != 0 {
			end = ", until " + display.Date(o.Until)
		}
		if o.Service {
			fmt.Fprint(w, "service account ")
		}
		held := accessterms.HeldText(o.May, o.Roles)
		fmt.Fprintf(w, "%s %s%s\n", display.EscapeCell(string(o.Name)), display.EscapeCell(held), end)
		if path != "" {
			fmt.Fprintf(w, "credential  %s   carry it to the other machine: fleet login --key-file FILE\n", display.EscapeCell(path))
		}
	}})
}

var operatorSource = cmdenv.Source{Key: "operators", Valid: cmdenv.ValidatorFor(fleet.ParseOperatorName), Ask: operatorCompletions}

func operatorCompletions(ctx context.Context, api *client.Client) (all []string, _ error) {
	var r fleet.DescribeOperatorsResult
	err := ops.DescribeOperators.Call(ctx, api, fleet.DescribeOperatorsRequest{}, &r)
	for _, v := range r.Operators {
		all = append(all, string(v.Name))
	}
	return all, err
}
