package accesscmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/accessterms"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/credentials"
	"fleet/node/operator/standing"
	"fleet/node/spec/policy"
	"fleet/node/trust/authz"
	"fleet/node/trust/ops"
)

// OperatorCommand returns "fleet operator".
func OperatorCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(operatorSource.Complete, "OPERATOR", "operator NAME")
	env.Offer(cmdenv.OneOf(), "operator add *")
	env.Offer(cmdenv.OneOf(access.Grantable()...), "OPERATION")
	return &cli.Command{
		Name: "operator", Aliases: []string{"operators"}, Category: cmdenv.CategoryNouns, Usage: "manage operators and their permissions",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list operators and their permissions",
				Description: `List operators and service accounts. The ROLES column appears if any of them has a
role. If your roles have limits, you see only yourself and those you can manage.

Examples:
  fleet operator ls
  fleet operator ls --former` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{opt.Former.Define("list former operators instead")},
					cmdenv.ReadFlags()),
			}, 0, 0, cmdenv.Connected(operatorLs)),
			env.Leaf(&cli.Command{
				Name: "add", Aliases: []string{"create"}, ArgsUsage: "NAME", Usage: "add an operator or service account",
				Description: `Add an operator. Pass --key the public key that "fleet login" prints on their
machine, or use --new to write a credential file that you copy there. Only the public
key is sent to the fleet.

Specify the permissions in one of three ways. You can grant only those you have.
  --role   Roles limit what an operator can do and read, by host label, document,
           account and parameter path. The built-in roles are viewer, auditor, patcher
           and admin; see "fleet role --help" for your own.
  --may    Operations, without limits. The operator can also read everything except
           secrets (GetSecrets), recordings (ReplaySession) and backups (CreateBackup),
           including all commands with their arguments and output. Read grants only that.
  --admin  All permissions.

--service adds a service account. It has no key and cannot log in. Make it the owner of
grants and backup schedules (--owner), so that they keep working when a person leaves.
For CI and temporary access, use "fleet lease create" instead.

SendCommand also permits sessions and cancelling your own commands; CancelCommand
covers those of others. PutTarget and RenameNode can change which hosts other
operators' commands reach.

AddTagsToResource sets host labels and RemoveTagsFromResource removes them. A role
holder also needs ChangeAccessLabels for label keys that roles use, because those
decide who can reach a host. DeregisterManagedInstance removes hosts, CreateActivation
creates join tokens, and DefineGrant lets hosts read parameters.

These apply only to roles, leases and service accounts whose permissions you have:
  DefineRole   create, change and remove roles
  CreateLease  issue leases
  RevokeLease  revoke the leases of other operators; your own need no permission
  ActAs        make a service account the owner of a grant or backup schedule

All permissions:
  ` + strings.Join(access.Grantable(), "\n  ") + `

StartSession:USER permits sessions as that account only; repeat it for several.
Granting it requires PutOperator, as do --role, --service and --until.

--until makes the permissions expire after a duration, at a given time, or at the end
of a day.

Use --root-key if no remaining operator can add one. Run it as root on any host with
a running agent. No credential is needed. The only role it can assign is admin.

Examples:
  fleet operator add ada@laptop --key ed25519:pQ... --admin
  fleet operator add oncall --new oncall.credential --role patcher,viewer
  fleet operator add backups --service --may ScheduleBackup,CreateBackup
  fleet operator add ci --new ci.credential --may SendCommand
  fleet operator add audit --new audit.credential --may Read
  fleet operator add kim --key ed25519:zH... --may SendCommand --until 2027-03-31
  sudo fleet operator add ada --new ada.credential --admin --root-key /media/usb/acme.key

Exit codes: 0 success or no change needed, 1 request failed, 3 no quorum,
4 permission denied, 64 usage error`,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.Key.Define("`PUBLICKEY` printed by \"fleet login\", or an OpenSSH Ed25519 public key or .pub file"),
					opt.New.Define("generate a key and write the credential to a new `FILE`"),
					opt.Service.Define("add a service account, which has no key"),
				}, accessterms.PermissionFlags("expire the permissions after `DATE`, such as 2027-03-31, friday or 30d"),
					[]cli.Flag{cmdenv.RootKeyFlag()}, cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag(), cmdenv.SocketFlag()),
			}, 1, 1, cmdenv.WithFormatCheck(operatorAdd)),
			env.Leaf(&cli.Command{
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
			}, 1, 1, cmdenv.WithFormatCheck(operatorPut)),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "remove operators and revoke their keys",
				Description: `Permanently revoke the operator's key and activations. Their connections close
immediately and their sessions within 30 seconds. Commands they already sent keep
running and are listed. The last administrator cannot be removed.

Their leases end, and the grants and backup schedules they own stop working. These are
listed on stderr first, with their sessions and runs, and with the operators, keys and
definitions that they created and that remain. To keep a grant or schedule, give it a
service account as its owner, before or after. --dry-run removes nothing, and prints what
would stop to stdout; "-o json" has the rest too.

Examples:
  fleet operator rm ci
  fleet operator rm kim --dry-run
  fleet operator rm ada@laptop --yes` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.YesFlag("skip the confirmation prompt when removing yourself"),
					[]cli.Flag{cmdenv.Opt.DryRun.Define("only list what would stop working")},
					cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, 1, -1, OperatorRm),
		},
	}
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
		writeOperators(env, w, list, opt.Former.Get(c))
	}})
}

// writeOperators writes the table of operators. UNTIL and ROLES appear only if some operator has them.
func writeOperators(env *cmdenv.Env, w io.Writer, list []fleet.OperatorView, former bool) {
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
		case o.Until != 0 && o.Until.Nanos() <= env.Now().UnixNano():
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

// keyOption reads --key. The result is nil if --new was given instead.
func keyOption(c *cli.Context) ([]byte, error) {
	generatesKey := opt.New.Get(c) != ""
	suppliesKey := opt.Key.Get(c) != ""
	if generatesKey == suppliesKey {
		return nil, cmdenv.Usagef("specify exactly one of --key PUBLICKEY and --new FILE").
			WithHint("run \"fleet login\" on the operator's machine to generate and print a key")
	}
	if generatesKey {
		return nil, nil
	}
	public, err := credentials.ParsePublicKey(opt.Key.Get(c))
	return public[:], err
}

// readOperatorRequest reads the arguments of "operator add".
func readOperatorRequest(env *cmdenv.Env, c *cli.Context) (req fleet.PutOperatorRequest, err error) {
	req.Name = c.Args().First()
	req.Service = opt.Service.Get(c)
	if _, err := fleet.ParseOperatorName(req.Name); err != nil {
		return req, cmdenv.Usagef("%s", err)
	}

	req.May, req.Roles, err = accessterms.ReadPermissions(c)
	if err != nil {
		return req, err
	}
	root := cmdenv.Opt.RootKey.Get(c) != ""
	if root && slices.Contains(req.Roles, policy.Admin) {
		// The root key cannot assign roles, so grant the equivalent permissions.
		req.May = []string{authz.All}
		req.Roles = nil
	}

	hasKey := opt.New.Get(c) != "" || opt.Key.Get(c) != ""
	switch {
	case len(req.May)+len(req.Roles) == 0:
		return req, cmdenv.Usagef("no permissions specified for %s", req.Name).
			WithHint("use --role NAME, --may OPERATION,... or --admin; list the permissions with: fleet operator add --help")
	case root && slices.ContainsFunc(req.May, authz.IsUser):
		return req, cmdenv.Usagef("StartSession:USER cannot be granted with --root-key").
			WithHint("add an operator with --admin, who can then grant it")
	case root && (req.Service || len(req.Roles) > 0):
		return req, cmdenv.Usagef("--root-key cannot add a service account or assign a role other than admin").
			WithHint("add an operator with --admin, who can then do that")
	case req.Service && hasKey:
		return req, cmdenv.Usagef("--service cannot be used with --key or --new: a service account has no key").
			WithHint("for a CI credential, use: fleet lease create")
	}

	req.Until, err = cmdenv.ReadUntilFlag(c, env.Now())
	if err != nil {
		return req, err
	}
	if !req.Service {
		req.PublicKey, err = keyOption(c)
	}
	return req, err
}

func operatorAdd(env *cmdenv.Env, c *cli.Context) error {
	req, err := readOperatorRequest(env, c)
	if err != nil {
		return err
	}
	if cmdenv.Opt.RootKey.Get(c) != "" {
		return addWithRootKey(env, c, req)
	}

	return env.WithClient(c, func(api *client.Client) error {
		if err := addAndPrint(env, c, access.AsOperator(api), req); err != nil {
			return err
		}
		if len(req.Roles) > 0 {
			warnOfUncappedRoles(env, c, api, fleet.OperatorName(req.Name))
		}
		return nil
	})
}

// warnOfUncappedRoles warns if an operator keeps a role for longer than its maximum duration, which
// limits only leases and logins.
func warnOfUncappedRoles(env *cmdenv.Env, c *cli.Context, api *client.Client, name fleet.OperatorName) {
	const anyRole = ""
	env.WarningLines(access.Uncapped(c.Context, api, anyRole, name))
}

// addWithRootKey adds an operator through the local agent, without a credential.
func addWithRootKey(env *cmdenv.Env, c *cli.Context, req fleet.PutOperatorRequest) error {
	if cmdenv.Opt.Until.Get(c) != "" {
		return cmdenv.Usagef("--until cannot be used with --root-key").WithHint("omit --until, then run: fleet operator put %s --until %s",
			c.Args().First(), cmdenv.Opt.Until.Get(c))
	}
	openRootKey := func() (*identity.RootKeyFile, identity.PrivateKey, error) { return env.OpenRootKey(c) }
	by, err := access.AsRoot(c.Context, env.Local(c), env.Now, openRootKey)
	if err != nil {
		return err
	}
	env.Sent = true // later errors are not usage errors
	return addAndPrint(env, c, by, req)
}

// addAndPrint adds an operator, writes the credential if --new is set, and prints the result.
func addAndPrint(env *cmdenv.Env, c *cli.Context, by *access.Grantor, req fleet.PutOperatorRequest) error {
	path := opt.New.Get(c)
	made, err := by.Add(c.Context, req, path)
	if err != nil {
		return err
	}
	return printPermissions(env, c, made, path)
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
		fmt.Fprintf(w, "%s %s%s\n", display.EscapeCell(string(o.Name)), display.EscapeCell(accessterms.HeldText(o.May, o.Roles)), end)
		if path != "" {
			fmt.Fprintf(w, "credential  %s   carry it to the other machine: fleet login --key-file FILE\n", display.EscapeCell(path))
		}
	}})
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
	never := strings.EqualFold(cmdenv.Opt.Until.Get(c), "never")
	if !never {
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
	made, revoked, err := access.Update(c.Context, api, req, never)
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
	}
	return printPermissions(env, c, made, "")
}

// OperatorRm removes the operators in the arguments, after warning about what depends on them.
func OperatorRm(env *cmdenv.Env, c *cli.Context) error {
	var names []fleet.OperatorName
	for _, arg := range c.Args().Slice() {
		name, err := fleet.ParseOperatorName(arg)
		if err != nil {
			return cmdenv.Usagef("%s", err)
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	if cmdenv.Opt.DryRun.Get(c) {
		return printDependents(env, c, api, names)
	}

	// The client normally previews each change, and warns about the work that it stops. Turn that
	// off, because warnOfDependents reports the same and more.
	c.Context = client.WithReviewer(c.Context, nil)
	if err := warnOfDependents(env, c, api, names); err != nil {
		return err
	}
	if slices.Contains(names, api.Operator()) {
		question := fmt.Sprintf("Revoke your own access to fleet %s (you are %s)?", api.FleetName(), api.Operator())
		if err := env.ConfirmUnlessYes(c, question); err != nil {
			return err
		}
	}

	warnOfOpenCommands := func(name fleet.OperatorName) {
		env.WarningLines(access.OpenCommands(c.Context, api, name))
	}
	return access.Remove(c.Context, api, names, env.Say, warnOfOpenCommands)
}

// warnOfDependents warns about what removing the operators stops. It fails only without a quorum.
func warnOfDependents(env *cmdenv.Env, c *cli.Context, api *client.Client, names []fleet.OperatorName) error {
	var dependents []access.Dependent
	for _, name := range names {
		found, err := access.Dependents(c.Context, api, name)
		switch kind := fleet.KindOf(err); {
		case kind == fleet.NoQuorum:
			return err
		case kind == fleet.NotFound || kind == fleet.Denied:
			// The removal request reports these itself.
		case err != nil:
			env.WarningLines([]fleet.Warning{{Message: fmt.Sprintf("cannot list what depends on %s: %v", name, err)}})
		}
		env.WarningLines(operator.Map(found, access.Dependent.Warning))
		dependents = append(dependents, found...)
	}

	// Commands are listed after the removal.
	effects := otherEffects(env, c, api, names, dependents)
	effects = slices.DeleteFunc(effects, func(one fleet.Consequence) bool { return one.Type == "command" })
	env.WarningLines(standing.SideEffects(effects))
	return nil
}

// otherEffects returns the consequences of removing operators, apart from their dependents.
func otherEffects(env *cmdenv.Env, c *cli.Context, api *client.Client, names []fleet.OperatorName,
	dependents []access.Dependent) []fleet.Consequence {
	listed := operator.Map(dependents, func(d access.Dependent) fleet.Dependent { return d.Dependent })
	all, err := standing.IndirectEffects(c.Context, api, names, listed)
	if err != nil {
		env.WarningLines([]fleet.Warning{{Message: "cannot check what else this change stops: " + err.Error()}})
	}
	return all
}

// printDependents lists what would stop working if the operators were removed.
func printDependents(env *cmdenv.Env, c *cli.Context, api *client.Client, names []fleet.OperatorName) error {
	all := []access.Dependent{}
	for _, name := range names {
		found, err := access.Dependents(c.Context, api, name)
		if err != nil {
			return err
		}
		all = append(all, found...)
	}
	others := otherEffects(env, c, api, names, all)

	t := display.NewTable("OPERATOR", "TYPE", "NAME", "ACTION")
	for _, d := range all {
		t.Add(string(d.Operator), d.Type, d.Name, d.Remedy)
	}
	err := env.Print(c, cmdenv.Result{
		Value: map[string]any{"Dependents": all, "Consequences": others},
		Names: operator.Map(all, func(d access.Dependent) string { return d.Name }),
		Table: t.Write,
	})
	env.WarningLines(standing.SideEffects(others))
	return err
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
