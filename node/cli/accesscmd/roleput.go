package accesscmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/spec/folder"
	"fleet/node/spec/policy"
)

func rolePutCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "put", ArgsUsage: "NAME", Usage: "create or replace a role",
		Description: `A role is a list of rules, each of which allows operations within limits. The flags
define one rule. For several rules, use a YAML or JSON file:

  kind: role
  Rules:
    - Operations: [SendCommand]
      Labels: {role: web}
      Documents:
        - Name: Restart-App
          Parameters: {Service: [nginx, php], Reason: []}   # only these; [] is any value
    - Operations: [GetSecrets]
      Paths: [/web]
  Approvers: {From: [alice, "role:dba"], Required: 2}       # optional
  MaxDuration: 2h                                           # optional

Documents are pinned to their current content, including the documents that they run.
After one changes, --refresh allows the new version, but not its new parameters.

By default, a document's parameters can have any value, except that AWS-RunPatchBaseline
allows no hooks or overrides, and a parameter that is run as a command is allowed only if
--parameter names it. A parameter that is restricted to values must be passed.
--account without --document allows sessions and any script as that account.
--account +personal gives each person their own account for sessions, with the groups of
--group. To grant a group, you need that group or a root shell on the same hosts.

With approvers, holders can only read the role's hosts and documents until a request is
approved: see "fleet access request" and "fleet run --request". --from and --refresh keep
the approvers, unless you name others. To remove them, use --no-approvers or --replace.

--max-duration limits each lease and login with the role, or with approvers each approved
lease. It does not limit an operator's own key. --tunnel allows only "ssh -N -L" and
port forwarding to the destination, as the host resolves it.

` + defverbs.EditHelp + `
Changes take effect immediately for everyone who holds the role.

Examples:
  fleet role put web-ops --may SendCommand --may StartSession:deploy --label role=web --path /web/
  fleet role put helpdesk --may SendCommand --document Restart-App --parameter Service=nginx --label env=prod
  fleet role put deployer --may SendCommand --account deploy --label role=web
  fleet role put web-admins --may StartSession --account +personal --group sudo --label role=web
  fleet role put web-admins --max-duration 8h --merge
  fleet role put web-patcher --from patcher --label role=web
  fleet role put db-admin --may SendCommand --label role=db --approver role:dba --approvals 2
  fleet role put db-reader --may StartSession --label role=db --tunnel localhost:5432 --max-duration 8h
  fleet role put web-lead -f web-lead.yaml
  fleet role put helpdesk --refresh` + cmdenv.RequestExits,
		Flags: cmdenv.Flags(rolePutFlags(), defverbs.EditFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.OneArg, rolePut)
}

func rolePut(env *cmdenv.Env, c *cli.Context) error {
	if err := checkRoleFlags(c); err != nil {
		return err
	}

	// These errors need no connection.
	edit := defverbs.Edit[fleet.AccessRole]{Apply: func(role *fleet.AccessRole) error { return changeRole(c, role) }}
	edits := opt.May.IsSet(c) || defverbs.Opt.Merge.Get(c)
	var role *fleet.AccessRole
	var err error
	if edits {
		err = edit.Check(c)
	} else if opt.File.IsSet(c) {
		role, err = roleOfFile(env, c)
	}
	if err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		name := c.Args().First()
		var warnings []fleet.Warning
		pinner := access.NewPinner(definitions.Store(c.Context, api))
		edit.Complete = func(role *fleet.AccessRole) (err error) {
			warnings, err = pinner.Pin(name, role, access.PinOptions{Refresh: opt.Refresh.Get(c), Parameters: opt.Parameter.Get(c)})
			return err
		}

		switch {
		case edits:
			role, err = edit.OfDefinition(env, c, api, fleet.RoleType, name, roleParser(name))
		case role != nil:
			err = edit.Complete(role)
		default:
			role, err = copiedRole(env, c, api, name, edit.Complete)
		}
		if err != nil {
			return err
		}
		return storeRole(env, c, api, role, pinner, warnings)
	})
}

func roleParser(name string) func([]byte) (*fleet.AccessRole, error) {
	return func(content []byte) (*fleet.AccessRole, error) { return policy.Parse(name, content) }
}

func roleOfFile(env *cmdenv.Env, c *cli.Context) (*fleet.AccessRole, error) {
	path := opt.File.Get(c)
	b, err := env.ReadBytes(path, folder.MaxRoleFile)
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	role, err := access.ReadRole(c.Args().First(), b)
	if err != nil {
		return nil, cmdenv.Usagef("%s: %v", path, err)
	}
	return role, narrowRole(c, role)
}

// copiedRole applies the flags to a stored or built-in role: that of --from, or else name itself.
func copiedRole(env *cmdenv.Env, c *cli.Context, api *client.Client, name string,
	pin func(*fleet.AccessRole) error) (*fleet.AccessRole, error) {
	from := cmp.Or(opt.From.Get(c), name)
	source, err := access.FindRole(c.Context, api, from)
	if err != nil {
		return nil, err
	}

	// from can differ from name and still be the same role, as in --from NAME:VERSION.
	copied := &source.AccessRole
	if from == name {
		c.Context = definitions.Expect(c.Context, fleet.RoleType, name, source.Version)
	} else if source.Name != name {
		copied.Description = "" // it would not reflect the new limits
	}
	if err := narrowRole(c, copied); err != nil {
		return nil, err
	}
	if source.Name == name {
		return copied, pin(copied)
	}

	apply := func(role *fleet.AccessRole) error {
		if isStored := len(role.Rules) > 0; isStored {
			return errors.Join(applyTerms(c, role), errors.New("the copied rules cannot be merged"))
		}
		*role = *copied
		return nil
	}
	return defverbs.Edit[fleet.AccessRole]{Apply: apply, Complete: pin}.OfDefinition(env, c, api, fleet.RoleType, name, roleParser(name))
}

// storeRole stores a role that pinner has pinned with some warnings, and prints both.
func storeRole(env *cmdenv.Env, c *cli.Context, api *client.Client, role *fleet.AccessRole, pinner *access.Pinner,
	warnings []fleet.Warning) error {
	name := c.Args().First()
	old, err := access.StoredRole(c.Context, api, name)
	if err != nil {
		return err
	}
	if opt.File.IsSet(c) && old.Approvers != nil && role.Approvers == nil && !defverbs.Opt.Replace.Get(c) {
		return cmdenv.Usagef("role %s has approvers, and this file would let its holders use it without approval", name).
			WithHint("add Approvers to the file; to remove them, add --replace")
	}
	warnings = append(warnings, access.ReviewRoleApprovers(c.Context, api, name, old.Approvers, role.Approvers)...)
	if opt.File.IsSet(c) {
		warnings = append(warnings, access.DroppedLimits(name, old, role)...)
	}

	// Warnings normally follow the role. In a dry run, PutRole only previews the change and returns an
	// error that ends the command (see Env.Previewed), so print them now.
	if cmdenv.Opt.DryRun.Get(c) {
		env.WarningLines(warnings)
		warnings = nil
	}

	done, err := access.PutRole(c.Context, api, name, role)
	if err != nil {
		return err
	}
	if done.Unchanged && opt.Refresh.Get(c) {
		warnings = append(warnings, pinner.ExplainRefresh(name, role)...)
	}
	if role.MaxDuration != "" {
		const anyOperator = ""
		warnings = append(warnings, access.Uncapped(c.Context, api, name, anyOperator)...)
	}

	table := func(w io.Writer) {
		fmt.Fprintf(w, "%s version %d", name, done.Version)
		if done.Unchanged {
			fmt.Fprint(w, ", unchanged")
		}
		fmt.Fprintln(w)
		describeRole(c, api, w, name, role)
	}
	err = env.Print(c, cmdenv.Result{Value: []definitions.PutResult{done}, Names: []string{name}, Table: table})
	env.WarningLines(warnings)
	return err
}
