package cli

import (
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
	"fleet/node/trust/authz"
)

func (e *env) operatorCommand() *cli.Command {
	return &cli.Command{
		Name: "operator", Aliases: []string{"operators"}, Category: categoryNouns, Usage: "manage operators and their permissions",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list operators and their permissions",
				Description: `Example:
  fleet operator ls
  fleet operator ls --former` + requestExits,
				Flags: flags([]cli.Flag{&cli.BoolFlag{Name: "former", Usage: "list former operators instead"}},
					readFlags()),
			}, 0, 0, e.connected(e.operatorLs)),
			leaf(&cli.Command{
				Name: "add", Aliases: []string{"create"}, ArgsUsage: "NAME", Usage: "add an operator",
				Description: `Add an operator. Pass --key the public key that "fleet login" prints on their
machine, or use --new to write a credential file that you copy there. Only the public
key is sent to the fleet.

--may names permissions; --admin grants all. You can grant only those you have.

Every operator can read hosts, operators, activations, inventory, documents,
non-secret parameters, the list of sessions, and all commands with their arguments
and output. Read grants only that. Secrets require GetSecrets, recordings
ReplaySession, and backups CreateBackup.

SendCommand also permits sessions and cancelling your own commands; CancelCommand
covers those of others. PutTarget and RenameNode can change which hosts other
operators' commands reach.

AddTagsToResource sets host labels and RemoveTagsFromResource removes them.
DeregisterManagedInstance removes hosts, CreateActivation creates join tokens, and
DefineGrant lets hosts read parameters. The permissions:
  ` + strings.Join(access.Grantable(), "\n  ") + `

StartSession:USER permits sessions as that account only; repeat it for several.
Granting it requires PutOperator.

--until makes the permissions expire at the end of a day or at a given time.

Use --root-key if no remaining operator can add one. Run it as root on any host with
a running agent. No credential is needed.

Examples:
  fleet operator add ada@laptop --key ed25519:pQ... --admin
  fleet operator add ci --new ci.credential --may SendCommand
  fleet operator add audit --new audit.credential --may Read
  fleet operator add kim --key ed25519:zH... --may SendCommand --until 2027-03-31
  sudo fleet operator add ada --new ada.credential --admin --root-key /media/usb/acme.key

Exit codes: 0 success or no change needed, 1 request failed, 3 no quorum,
4 permission denied, 64 usage error`,
				Flags: flags([]cli.Flag{
					&cli.StringFlag{Name: "key", Usage: "`PUBLICKEY` printed by \"fleet login\""},
					&cli.StringFlag{Name: "new", Usage: "generate a key and write the credential to a new `FILE`"},
				}, rightsFlags("expire the permissions after `DATE`, such as 2027-03-31, friday or 30d"),
					[]cli.Flag{rootKeyFlag()}, outputFlag(), clientFlags(), timeoutFlag(), socketFlag()),
			}, 1, 1, formChecked(e.operatorAdd)),
			leaf(&cli.Command{
				Name: "put", ArgsUsage: "NAME", Usage: "change an operator's permissions or expiry",
				Description: `--may replaces all of the operator's permissions. Without it, only the expiry
changes. Their commands and anything they created are kept.

Examples:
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

Examples:
  fleet operator rm ci
  fleet operator rm ada@laptop --yes` + requestExits,
				Flags: flags(yesFlag("skip the confirmation prompt when removing yourself"), clientFlags(), timeoutFlag()),
			}, 1, -1, e.operatorRm),
		},
	}
}

// rightsFlags say what an operator may.
func rightsFlags(until string) []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "may", Usage: "`OPERATION` to allow; comma-separated or repeated"},
		&cli.BoolFlag{Name: "admin", Usage: "grant all permissions"},
		&cli.StringFlag{Name: "until", Usage: until},
	}
}

// mayFlags reads --may and --admin; nil when neither was given.
func mayFlags(c *cli.Context) ([]string, error) {
	words := splitCommas(c.StringSlice("may"))
	if c.Bool("admin") {
		if len(words) > 0 {
			return nil, usagef("--may cannot be used with --admin, which grants all permissions")
		}
		return []string{authz.All}, nil
	}
	return access.ParsePermissions(words)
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
		t := newTable(append(head, "KEY")...)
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
			t.add(append(row, strings.Join(o.Keys, " "))...)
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

func (e *env) operatorAdd(c *cli.Context) error {
	name, err := fleet.ParseOperatorName(c.Args().First())
	if err != nil {
		return usagef("%s", err)
	}
	may, err := mayFlags(c)
	if err != nil {
		return err
	}
	if len(may) == 0 {
		return usagef("no permissions specified for %s", name).WithHint("use --may OPERATION,... or --admin; list the permissions with: fleet operator add --help")
	}
	if c.String("root-key") != "" && slices.ContainsFunc(may, authz.IsUser) {
		return usagef("StartSession:USER cannot be granted with --root-key").WithHint("add an operator with --admin, who can then grant it")
	}
	until, err := untilFlag(c, e.now())
	if err != nil {
		return err
	}
	path := c.String("new")
	if (path == "") == (c.String("key") == "") {
		return usagef("specify exactly one of --key PUBLICKEY and --new FILE").
			WithHint("run \"fleet login\" on the operator's machine to generate and print a key")
	}
	req := fleet.PutOperatorRequest{Name: string(name), May: may, Until: until}
	if path == "" {
		public, err := fleet.ParsePublicKey(c.String("key"))
		if err != nil {
			return err
		}
		req.PublicKey = public[:]
	}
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
		fmt.Fprintf(w, "%s may %s%s\n", escapeCell(string(o.Name)), escapeCell(grantText(o.May)), end)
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
	if req.May, err = mayFlags(c); err != nil {
		return err
	}
	never := strings.EqualFold(c.String("until"), "never")
	if !never {
		if req.Until, err = untilFlag(c, e.now()); err != nil {
			return err
		}
	}
	if len(req.May) == 0 && !c.IsSet("until") {
		return usagef("no change specified").WithHint("use --may OPERATION,..., --admin or --until DATE")
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	made, taken, err := access.Update(c.Context, api, req, never)
	if err != nil {
		return err
	}
	if len(taken) > 0 {
		fmt.Fprintf(e.err, "permissions revoked from %s: %s\n", escapeCell(string(name)), escapeCell(grantText(taken)))
		if !slices.Contains(made.Operator.May, "GetSecrets") {
			e.warningLines(params.EndedGrantWarnings(c.Context, api, name))
		}
	}
	return e.printRights(c, made, "")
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
	if slices.Contains(names, api.Operator()) {
		if err := e.confirmUnlessYes(c, fmt.Sprintf("Revoke your own access to fleet %s (you are %s)?", api.FleetName(), api.Operator())); err != nil {
			return err
		}
	}
	return access.Remove(c.Context, api, names, e.say, func(name fleet.OperatorName) {
		e.warningLines(access.OpenCommands(c.Context, api, name))
		e.warningLines(params.EndedGrantWarnings(c.Context, api, name))
	})
}
