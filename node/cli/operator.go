package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/params"
	"fleet/node/spec/policy"
	"fleet/node/trust/authz"
	"fleet/node/trust/ops"
)

func (e *env) operatorCommand() *cli.Command {
	e.offer(operatorSource.complete, "OPERATOR", "operator NAME")
	e.offer(oneOf(), "operator add *")
	e.offer(oneOf(access.Grantable()...), "OPERATION")
	return &cli.Command{
		Name: "operator", Aliases: []string{"operators"}, Category: categoryNouns, Usage: "manage operators and their permissions",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list operators and their permissions",
				Description: `List operators and service accounts. The ROLES column appears if any of them has a
role. If your roles have limits, you see only yourself and those you can manage.

Examples:
  fleet operator ls
  fleet operator ls --former` + requestExits,
				Flags: flags([]cli.Flag{&cli.BoolFlag{Name: "former", Usage: "list former operators instead"}},
					readFlags()),
			}, 0, 0, e.connected(e.operatorLs)),
			leaf(&cli.Command{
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
				Flags: flags([]cli.Flag{
					&cli.StringFlag{Name: "key", Usage: "`PUBLICKEY` printed by \"fleet login\""},
					&cli.StringFlag{Name: "new", Usage: "generate a key and write the credential to a new `FILE`"},
					&cli.BoolFlag{Name: "service", Usage: "add a service account, which has no key"},
				}, rightsFlags("expire the permissions after `DATE`, such as 2027-03-31, friday or 30d"),
					[]cli.Flag{rootKeyFlag()}, outputFlag(), clientFlags(), timeoutFlag(), socketFlag()),
			}, 1, 1, formChecked(e.operatorAdd)),
			leaf(&cli.Command{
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
				Flags: flags(rightsFlags("expire the permissions after `DATE`, such as 2027-03-31, friday or 30d; \"never\" removes the expiry"),
					outputFlag(), clientFlags(), timeoutFlag()),
			}, 1, 1, formChecked(e.operatorPut)),
			leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "remove operators and revoke their keys",
				Description: `Permanently revoke the operator's key and activations. Their connections close
immediately and their sessions within 30 seconds. Commands they already sent keep
running and are listed. The last administrator cannot be removed.

Their leases end, and the grants and backup schedules they own stop working. These are
listed on stderr first. To keep a grant or schedule, give it a service account as its
owner, before or after. --dry-run prints the list to stdout and removes nothing.

Examples:
  fleet operator rm ci
  fleet operator rm kim --dry-run
  fleet operator rm ada@laptop --yes` + requestExits,
				Flags: flags(yesFlag("skip the confirmation prompt when removing yourself"),
					[]cli.Flag{&cli.BoolFlag{Name: "dry-run", Usage: "only list what would stop working"}}, outputFlag(), clientFlags(), timeoutFlag()),
			}, 1, -1, e.operatorRm),
		},
	}
}

// rightsFlags say what an operator may.
func rightsFlags(until string) []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "role", Usage: "assign `ROLE`; comma-separated or repeated"},
		&cli.StringSliceFlag{Name: "may", Usage: "`OPERATION` to allow; comma-separated or repeated"},
		&cli.BoolFlag{Name: "admin", Usage: "grant all permissions"},
		&cli.StringFlag{Name: "until", Usage: until},
	}
}

// permissionOptions reads --role, --may and --admin. At most one of the results is not empty.
func permissionOptions(c *cli.Context) (may, roles []string, err error) {
	words := operator.SplitCommas(c.StringSlice("may"))
	for _, role := range operator.SplitCommas(c.StringSlice("role")) {
		if err := policy.CheckName(role); err != nil {
			return nil, nil, usagef("%s", err)
		}
		if !slices.Contains(roles, role) {
			roles = append(roles, role)
		}
	}
	switch {
	case len(roles) > 0 && (len(words) > 0 || c.Bool("admin")):
		return nil, nil, usagef("--role cannot be used with --may or --admin").WithHint("put the additional permissions in a role: fleet role put --help")
	case len(roles) > 0:
		return []string{}, roles, nil
	case c.Bool("admin") && len(words) > 0:
		return nil, nil, usagef("--may cannot be used with --admin, which grants all permissions")
	case c.Bool("admin"):
		return []string{authz.All}, nil, nil
	}
	may, err = access.ParsePermissions(words)
	return may, nil, err
}

func ownerFlag() []cli.Flag {
	return []cli.Flag{&cli.StringFlag{Name: "owner", Usage: "make the service account `NAME` the owner, so that it does not depend on your permissions"}}
}

// ownerOption reads --owner. The result is empty if it was not given.
func ownerOption(c *cli.Context) (fleet.OperatorName, error) {
	if !c.IsSet("owner") {
		return "", nil
	}
	name, err := fleet.ParseOperatorName(c.String("owner"))
	if err != nil {
		return "", usagef("--owner: %s", err)
	}
	return name, nil
}

func (e *env) operatorLs(c *cli.Context, api *client.Client) error {
	all, err := access.Operators(c.Context, api)
	if err != nil {
		return err
	}
	list := all.Operators
	if c.Bool("former") {
		list = all.Former
	}
	names := operator.Map(list, func(o fleet.OperatorView) string { return string(o.Name) })
	return e.print(c, result{value: all, names: names, table: func(w io.Writer) {
		former := c.Bool("former")
		ends := slices.ContainsFunc(list, func(o fleet.OperatorView) bool { return o.Until != 0 })
		head := []string{"NAME", "MAY", "SINCE"}
		switch {
		case former:
			head = append(head, "ENDED")
		case ends:
			head = append(head, "UNTIL")
		}
		head = append(head, "KEY")
		if slices.ContainsFunc(list, func(o fleet.OperatorView) bool { return len(o.Roles) > 0 }) {
			head = append(head, "ROLES")
		}
		t := newTable(head...)
		for _, o := range list {
			row := []string{string(o.Name), grantText(o.May), date(o.Created)}
			switch {
			case former:
				row = append(row, date(o.Ended))
			case ends && o.Until != 0 && o.Until.Nanos() <= e.now().UnixNano():
				row = append(row, "ended "+date(o.Until))
			case ends:
				row = append(row, date(o.Until))
			}
			key := strings.Join(o.Keys, " ")
			if o.Service {
				key = "service-account"
			}
			t.add(append(row, key, strings.Join(o.Roles, " "))[:len(head)]...)
		}
		t.write(w)
	}})
}

// grantText is what was granted to an operator, for a table.
func grantText(may []string) string {
	if slices.Contains(may, authz.All) {
		return "everything"
	}
	return strings.Join(may, " ")
}

// heldText describes the roles, or else the permissions, of an operator or lease.
func heldText(may, roles []string) string {
	switch len(roles) {
	case 0:
		return "may " + grantText(may)
	case 1:
		return "has role " + roles[0]
	}
	return "has roles " + strings.Join(roles, " ")
}

// keyOption reads --key. The result is nil if --new was given instead.
func keyOption(c *cli.Context) ([]byte, error) {
	if (c.String("new") == "") == (c.String("key") == "") {
		return nil, usagef("specify exactly one of --key PUBLICKEY and --new FILE").
			WithHint("run \"fleet login\" on the operator's machine to generate and print a key")
	}
	if c.String("key") == "" {
		return nil, nil
	}
	public, err := fleet.ParsePublicKey(c.String("key"))
	return public[:], err
}

// operatorRequest reads the arguments of "operator add".
func (e *env) operatorRequest(c *cli.Context) (req fleet.PutOperatorRequest, err error) {
	req.Name, req.Service = c.Args().First(), c.Bool("service")
	if _, err := fleet.ParseOperatorName(req.Name); err != nil {
		return req, usagef("%s", err)
	}
	if req.May, req.Roles, err = permissionOptions(c); err != nil {
		return req, err
	}
	root := c.String("root-key") != ""
	if root && slices.Contains(req.Roles, policy.Admin) {
		req.May, req.Roles = []string{authz.All}, nil
	}
	switch {
	case len(req.May)+len(req.Roles) == 0:
		return req, usagef("no permissions specified for %s", req.Name).
			WithHint("use --role NAME, --may OPERATION,... or --admin; list the permissions with: fleet operator add --help")
	case root && slices.ContainsFunc(req.May, authz.IsUser):
		return req, usagef("StartSession:USER cannot be granted with --root-key").WithHint("add an operator with --admin, who can then grant it")
	case root && (req.Service || len(req.Roles) > 0):
		return req, usagef("--root-key cannot add a service account or assign a role other than admin").WithHint("add an operator with --admin, who can then do that")
	case req.Service && c.String("new")+c.String("key") != "":
		return req, usagef("--service cannot be used with --key or --new: a service account has no key").WithHint("for a CI credential, use: fleet lease create")
	}
	if req.Until, err = untilFlag(c, e.now()); err == nil && !req.Service {
		req.PublicKey, err = keyOption(c)
	}
	return req, err
}

func (e *env) operatorAdd(c *cli.Context) error {
	req, err := e.operatorRequest(c)
	if err != nil {
		return err
	}
	path := c.String("new")
	add := func(by *access.Grantor) error {
		made, err := by.Add(c.Context, req, path)
		if err != nil {
			return err
		}
		return e.printRights(c, made, path)
	}
	if c.String("root-key") == "" {
		return e.connected(func(_ *cli.Context, api *client.Client) error { return add(access.AsOperator(api)) })(c)
	}
	if c.String("until") != "" {
		return usagef("--until cannot be used with --root-key").WithHint("omit --until, then run: fleet operator put %s --until %s",
			c.Args().First(), c.String("until"))
	}
	by, err := access.AsRoot(c.Context, e.local(c), e.now, func() (*identity.RootKeyFile, identity.PrivateKey, error) { return e.openRootKey(c) })
	if err != nil {
		return err
	}
	e.sent = true
	return add(by)
}

// printRights says what an operator may now; path is that of a new credential.
func (e *env) printRights(c *cli.Context, made *fleet.CreateOperatorResult, path string) error {
	o := made.Operator
	return e.print(c, result{value: made, names: []string{string(o.Name)}, table: func(w io.Writer) {
		end := ""
		if o.Until != 0 {
			end = ", until " + date(o.Until)
		}
		if o.Service {
			fmt.Fprint(w, "service account ")
		}
		fmt.Fprintf(w, "%s %s%s\n", escapeCell(string(o.Name)), escapeCell(heldText(o.May, o.Roles)), end)
		if path != "" {
			fmt.Fprintf(w, "credential  %s   carry it to the other machine: fleet login --key-file FILE\n", escapeCell(path))
		}
	}})
}

func (e *env) operatorPut(c *cli.Context) error {
	name, err := fleet.ParseOperatorName(c.Args().First())
	if err != nil {
		return usagef("%s", err)
	}
	req := fleet.PutOperatorRequest{Name: string(name)}
	if req.May, req.Roles, err = permissionOptions(c); err != nil {
		return err
	}
	never := strings.EqualFold(c.String("until"), "never")
	if !never {
		if req.Until, err = untilFlag(c, e.now()); err != nil {
			return err
		}
	}
	if len(req.May)+len(req.Roles) == 0 && !c.IsSet("until") {
		return usagef("no change specified").WithHint("use --role NAME, --may OPERATION,..., --admin or --until DATE")
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	stopped := access.WatchDependents(c.Context, api, req.Name)
	made, taken, err := access.Update(c.Context, api, req, never)
	if err != nil {
		return err
	}
	if len(taken) > 0 {
		what := "permissions revoked from %s: %s\n"
		if len(req.Roles) > 0 {
			what = "the roles of %s replace: %s\n"
		}
		fmt.Fprintf(e.err, what, escapeCell(string(name)), escapeCell(grantText(taken)))
		if stopped == nil {
			e.warningLines(params.DormantGrantWarnings(c.Context, api, name, e.now()))
		}
	}
	e.warnStopped(stopped)
	return e.printRights(c, made, "")
}

// warnStopped prints the warnings of access.WatchDependents.
func (e *env) warnStopped(stopped func() []fleet.Warning) {
	if stopped != nil {
		e.warningLines(stopped())
	}
}

func (e *env) operatorRm(c *cli.Context) error {
	var names []fleet.OperatorName
	for _, arg := range c.Args().Slice() {
		name, err := fleet.ParseOperatorName(arg)
		if err != nil {
			return usagef("%s", err)
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	if c.Bool("dry-run") {
		return e.printDependents(c, api, names)
	}
	for _, name := range names {
		found, err := access.Dependents(c.Context, api, name)
		switch kind := fleet.KindOf(err); {
		case kind == fleet.NoQuorum:
			return err
		case err != nil && kind != fleet.NotFound && kind != fleet.Denied: // the removal reports those two
			e.warningLines([]fleet.Warning{{Message: fmt.Sprintf("cannot list what depends on %s: %v", name, err)}})
		}
		e.warningLines(operator.Map(found, access.Dependent.Warning))
	}
	if slices.Contains(names, api.Operator()) {
		if err := e.confirmUnlessYes(c, fmt.Sprintf("Revoke your own access to fleet %s (you are %s)?", api.FleetName(), api.Operator())); err != nil {
			return err
		}
	}
	return access.Remove(c.Context, api, names, e.say, func(name fleet.OperatorName) {
		e.warningLines(access.OpenCommands(c.Context, api, name))
	})
}

// printDependents lists what would stop working if the operators were removed.
func (e *env) printDependents(c *cli.Context, api *client.Client, names []fleet.OperatorName) error {
	all := []access.Dependent{}
	for _, name := range names {
		found, err := access.Dependents(c.Context, api, name)
		if err != nil {
			return err
		}
		all = append(all, found...)
	}
	t := newTable("OPERATOR", "TYPE", "NAME", "ACTION")
	for _, d := range all {
		t.add(string(d.Operator), d.Type, d.Name, d.Remedy)
	}
	return e.print(c, result{
		value: map[string]any{"Dependents": all}, names: operator.Map(all, func(d access.Dependent) string { return d.Name }), table: t.write,
	})
}

var operatorSource = source{key: "operators", valid: parses(fleet.ParseOperatorName), ask: func(ctx context.Context, api *client.Client) (all []string, _ error) {
	var r fleet.DescribeOperatorsResult
	err := ops.DescribeOperators.Call(ctx, api, fleet.DescribeOperatorsRequest{}, &r)
	for _, v := range r.Operators {
		all = append(all, string(v.Name))
	}
	return all, err
}}
