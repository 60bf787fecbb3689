package accesscmd

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/spec/folder"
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
the approvers, unless you name others. To remove them, use --no-approvers or a file.

--max-duration limits each lease and login with the role, or with approvers each approved
lease. It does not limit an operator's own key. --tunnel allows only "ssh -N -L" and
port forwarding to the destination, as the host resolves it.

Changes take effect immediately for everyone who holds the role.

Examples:
  fleet role put web-ops --may SendCommand --may StartSession:deploy --label role=web --path /web/
  fleet role put helpdesk --may SendCommand --document Restart-App --parameter Service=nginx --label env=prod
  fleet role put deployer --may SendCommand --account deploy --label role=web
  fleet role put web-admins --may StartSession --account +personal --group sudo --label role=web
  fleet role put web-patcher --from patcher --label role=web
  fleet role put db-admin --may SendCommand --label role=db --approver role:dba --approvals 2
  fleet role put db-reader --may StartSession --label role=db --tunnel localhost:5432 --max-duration 8h
  fleet role put web-lead -f web-lead.yaml
  fleet role put helpdesk --refresh` + cmdenv.RequestExits,
		Flags: cmdenv.Flags(rolePutFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.OneArg, rolePut)
}

func rolePut(env *cmdenv.Env, c *cli.Context) error {
	if err := checkRoleFlags(c); err != nil {
		return err
	}

	// Read a role from --may or --file before connecting, so that its errors need no connection.
	name := c.Args().First()
	role, err := localRole(env, c)
	if err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		if role != nil {
			return storeRole(env, c, api, name, role, nil)
		}
		copied, ifVersion, err := copiedRole(c, api, name)
		if err != nil {
			return err
		}
		return storeRole(env, c, api, name, copied, ifVersion)
	})
}

// localRole returns the role of --may or --file, or nil if it is copied from the fleet.
func localRole(env *cmdenv.Env, c *cli.Context) (role *fleet.AccessRole, err error) {
	switch {
	case opt.May.IsSet(c):
		role = &fleet.AccessRole{Rules: []fleet.AccessRule{{Operations: opt.May.Get(c)}}}
	case opt.File.IsSet(c):
		path := opt.File.Get(c)
		b, err := env.ReadBytes(path, folder.MaxRoleFile)
		if err != nil {
			return nil, fleet.Errorf(fleet.Invalid, "%w", err)
		}
		if role, err = access.ReadRole(c.Args().First(), b); err != nil {
			return nil, cmdenv.Usagef("%s: %v", path, err)
		}
	default:
		return nil, nil
	}
	return role, applyRoleFlags(c, role)
}

// copiedRole applies the flags to a stored or built-in role: that of --from, or else name itself.
// If it copies name, it returns the version that it read, so that a concurrent change is not lost.
func copiedRole(c *cli.Context, api *client.Client, name string) (role *fleet.AccessRole, ifVersion *uint32, err error) {
	from := name
	if opt.From.IsSet(c) {
		from = opt.From.Get(c)
	}
	source, err := access.FindRole(c.Context, api, from)
	if err != nil {
		return nil, nil, err
	}

	// from can differ from name and still be the same role, as in --from NAME:VERSION.
	role = &source.AccessRole
	if from == name {
		ifVersion = &source.Version
	} else if source.Name != name {
		role.Description = "" // the source role's description would not reflect the new limits
	}
	return role, ifVersion, applyRoleFlags(c, role)
}

// storeRole pins the documents of a role, stores it, and prints it with its warnings. Unless
// ifVersion is nil, the stored role must still have that version.
func storeRole(env *cmdenv.Env, c *cli.Context, api *client.Client, name string, role *fleet.AccessRole, ifVersion *uint32) error {
	old, err := access.StoredRole(c.Context, api, name)
	if err != nil {
		return err
	}
	if err := checkApproversKept(c, name, old.Approvers, role.Approvers); err != nil {
		return err
	}

	pinner := access.NewPinner(definitions.Store(c.Context, api))
	warnings, err := pinner.Pin(name, role, access.PinOptions{Refresh: opt.Refresh.Get(c), Parameters: opt.Parameter.Get(c)})
	if err != nil {
		return err
	}
	warnings = slices.Concat(warnings,
		access.ReviewRoleApprovers(c.Context, api, name, old.Approvers, role.Approvers),
		access.DroppedLimits(name, old, role))

	// Warnings normally follow the role. In a dry run, PutRole only previews the change and returns an
	// error that ends the command (see Env.Previewed), so print them now.
	if cmdenv.Opt.DryRun.Get(c) {
		env.WarningLines(warnings)
		warnings = nil
	}

	done, err := access.PutRole(c.Context, api, name, role, ifVersion)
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

// checkApproversKept rejects a change that removes a role's approvers merely by omitting their flags.
func checkApproversKept(c *cli.Context, name string, before, after *fleet.Approvers) error {
	dropsApprovers := before != nil && after == nil
	deliberate := opt.File.IsSet(c) || opt.NoApprovers.Get(c)
	if dropsApprovers && !deliberate {
		return cmdenv.Usagef("role %s has approvers, and this would let its holders use it without approval", name).
			WithHint("to keep them, add --approver %s --approvals %d; to remove them, add --no-approvers",
				strings.Join(before.From, ","), before.Required)
	}
	return nil
}
