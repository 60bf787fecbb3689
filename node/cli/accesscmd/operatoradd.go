package accesscmd

// This file implements "fleet operator add". An existing operator normally signs the request. If
// none is left who can, the fleet's root key signs it instead, which supports fewer options.

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/accessterms"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/access"
	"fleet/node/operator/credentials"
	"fleet/node/spec/policy"
	"fleet/node/trust/authz"
)

func operatorAddCommand(env *cmdenv.Env) *cli.Command {
	keyFlags := []cli.Flag{
		opt.Key.Define("`PUBLICKEY` printed by \"fleet login\", or an OpenSSH Ed25519 public key or .pub file"),
		opt.New.Define("generate a key and write the credential to a new `FILE`"),
		opt.Service.Define("add a service account, which has no key"),
	}
	permissionFlags := accessterms.PermissionFlags("expire the permissions after `DATE`, such as 2027-03-31, friday or 30d")

	return env.Leaf(&cli.Command{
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
           including all commands with their arguments. Read grants only that. Output
           needs SendCommand or ReplaySession.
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
		Flags: cmdenv.Flags(keyFlags, permissionFlags, []cli.Flag{cmdenv.RootKeyFlag()},
			cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag(), cmdenv.SocketFlag()),
	}, cmdenv.OneArg, cmdenv.WithFormatCheck(operatorAdd))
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
	withRootKey := cmdenv.Opt.RootKey.Get(c) != ""
	if withRootKey && slices.Contains(req.Roles, policy.Admin) {
		// The root key cannot assign roles, so grant the equivalent permissions.
		req.May = []string{authz.All}
		req.Roles = nil
	}

	hasKey := opt.New.Get(c) != "" || opt.Key.Get(c) != ""
	switch {
	case len(req.May)+len(req.Roles) == 0:
		return req, cmdenv.Usagef("no permissions specified for %s", req.Name).
			WithHint("use --role NAME, --may OPERATION,... or --admin; list the permissions with: fleet operator add --help")
	case withRootKey && slices.ContainsFunc(req.May, authz.IsUser):
		return req, cmdenv.Usagef("StartSession:USER cannot be granted with --root-key").
			WithHint("add an operator with --admin, who can then grant it")
	case withRootKey && (req.Service || len(req.Roles) > 0):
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
		if req.Until, err = cmdenv.ReadExpiryFlag(c, env, api); err != nil {
			return err
		}
		if err := addAndPrint(env, c, access.AsOperator(api), req); err != nil {
			return err
		}
		if len(req.Roles) > 0 {
			warnOfUncappedRoles(env, c, api, fleet.OperatorName(req.Name))
		}
		return nil
	})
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
