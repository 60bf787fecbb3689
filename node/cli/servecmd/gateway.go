package servecmd

import (
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/accessterms"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/gateway"
	"fleet/node/gateway/accesskey"
	"fleet/node/inbound"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/system/service"
)

// GatewayCommand returns "fleet gateway".
func GatewayCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(gatewayKeyNames, "gateway NAME")
	return &cli.Command{
		Name: "gateway", Category: cmdenv.CategoryNouns, Usage: "serve the SSM API to other machines, with TLS and access keys",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "serve", Usage: "run the gateway",
				Description: `Serve the API of AWS Systems Manager until interrupted. Clients set AWS_ENDPOINT_URL
and use a key from "fleet gateway key create". For a command on this machine, "fleet aws"
needs no setup.

The gateway uses only the leases in its folder, not your credential. It starts even if
no voter is reachable. New and removed keys and renewed certificates apply without a
restart. TLS is required unless it listens on loopback. It supports systemd's Type=notify.
A load balancer can check GET /health.

Example:
  fleet gateway serve --listen :8443 --tls-cert fullchain.pem --tls-key privkey.pem

Exit codes: 0 stopped, 1 failed, 64 usage error`,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.Listen.Define("listen on `ADDRESS:PORT`, or on all addresses for :PORT (required)"),
					opt.TLSCert.Define("`FILE` with the certificate chain in PEM"),
					opt.TLSKey.Define("`FILE` with the certificate's private key in PEM"),
					requireDigestFlag(),
					cmdenv.FlagOf(&cli.Command{Flags: cmdenv.ClientFlags()}, "connect"),
				}, gatewayDirFlag()),
			}, cmdenv.NoArgs, gatewayServe),
			{Name: "key", Aliases: []string{"keys"}, Usage: "manage the gateway's access keys", Subcommands: gatewayKeyCommands(env)},
		},
	}
}

func gatewayKeyCommands(env *cmdenv.Env) []*cli.Command {
	return []*cli.Command{
		env.Leaf(&cli.Command{
			Name: "create", ArgsUsage: "NAME", Usage: "issue or renew an access key",
			Description: `Issue an access key, backed by a lease of the same name with some of your permissions.
This requires CreateLease. Run it on the gateway's machine, as the gateway's account.

The secret is printed once, as a section for ~/.aws/credentials. A key lasts at most
90 days. Repeating the command renews an active key: it keeps its ID and secret, and no
section is printed. If the lease has ended, you get a new ID and secret.

A key ends when you are removed, unless --parent names a service account. Anyone with
CreateLease, ActAs and that account's permissions can then renew or remove it.

To create windows and associations, a key needs --owner and a role with ActAs.

Examples:
  fleet gateway key create ci --role web-ops --until 30d >> ~/.aws/credentials
  fleet gateway key create terraform --role infra --parent deploy --owner deploy --until 90d -o json` + cmdenv.RequestExits,
			Flags: cmdenv.Flags(accessterms.LeaseFlags(), gatewayOwnerFlag(), gatewayDirFlag(), []cli.Flag{
				cmdenv.Opt.Output.Default(cmdenv.FormTable).Define("output `FORM`: table, json or yaml (default table)", "o"),
			}, cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
		}, cmdenv.OneArg, gatewayKeyCreate),
		env.Leaf(&cli.Command{
			Name: "ls", Aliases: []string{"list"}, Usage: "list access keys",
			Description: `List the keys in the gateway's folder with the status of their leases. The status is
unknown if the lease ended and was deleted, or if you cannot see it. It is incomplete if
"key create" or "key rm" did not finish; repeat that command.

Example:
  fleet gateway key ls` + cmdenv.RequestExits,
			Flags: cmdenv.Flags(gatewayDirFlag(), cmdenv.ReadFlags()),
		}, cmdenv.NoArgs, cmdenv.Connected(gatewayKeyLs)),
		env.Leaf(&cli.Command{
			Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "remove access keys and revoke their leases",
			Description: `Remove keys from the gateway's folder and revoke their leases. The gateway rejects them
at once, even without a quorum; in that case, repeat the command later to revoke the leases.
A name that is not found is an error, but the other keys are still removed.

From any other machine, "fleet revoke NAME" ends a key's access too.

Example:
  fleet gateway key rm ci` + cmdenv.RequestExits,
			Flags: cmdenv.Flags(gatewayDirFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
		}, cmdenv.MinArgs(1), gatewayKeyRm),
	}
}

func gatewayDirFlag() []cli.Flag {
	return []cli.Flag{opt.Dir.Define("the gateway's private folder `DIR` (default ~/.config/fleet/.gateway)")}
}

// gatewayDir returns the directory given by --dir. The default is ".gateway" in the credential
// directory, a name that cannot collide with a context.
func gatewayDir(env *cmdenv.Env, flag string) (accesskey.Dir, error) {
	if flag == "" && env.Store() == "" {
		return "", cmdenv.Usagef("--dir is required, because the home directory is unknown")
	}
	return accesskey.Dir(cmdenv.FirstOf(flag, filepath.Join(env.CredentialDir(), ".gateway"))), nil
}

// gatewayAddress reads --listen, and checks it against the TLS flags.
func gatewayAddress(c *cli.Context) (*net.TCPAddr, error) {
	text := opt.Listen.Get(c)
	if text == "" {
		return nil, cmdenv.Usagef("--listen is required").WithHint("for example --listen :8443")
	}

	hasCert := opt.TLSCert.Get(c) != ""
	hasKey := opt.TLSKey.Get(c) != ""
	address, err := net.ResolveTCPAddr("tcp", text)
	switch {
	case err != nil:
		return nil, cmdenv.Usagef("invalid --listen: %s", err).WithHint("for example :8443 or 10.0.0.5:8443")
	case hasCert != hasKey:
		return nil, cmdenv.Usagef("--tls-cert and --tls-key must be used together")
	case !hasCert && !address.IP.IsLoopback():
		return nil, cmdenv.Usagef("--listen %s requires TLS, because responses contain secrets", text).
			WithHint("add --tls-cert and --tls-key, or listen on 127.0.0.1")
	}
	return address, nil
}

func gatewayServe(env *cmdenv.Env, c *cli.Context) error {
	address, err := gatewayAddress(c)
	if err != nil {
		return err
	}

	warnings := log.New(env.Err, "warning: ", 0)
	keys := &accesskey.Ring{
		Log:     warnings,
		Options: client.Options{Dial: env.Dial, Now: env.Now, Command: cmdenv.RunningCommand(c), Agent: env.Local(c)},
	}
	if keys.Options.Addresses, err = env.Addresses(c); err != nil {
		return err
	}
	if keys.Dir, err = gatewayDir(env, opt.Dir.Get(c)); err != nil {
		return err
	}

	cfg := gateway.Config{
		Key:           keys.Find,
		Ready:         keys.Ready,
		Dial:          env.Dial,
		Log:           warnings,
		RequireDigest: opt.RequireDigest.Get(c),
	}
	scheme := "http"
	if opt.TLSCert.Get(c) != "" {
		if cfg.TLS, err = inbound.LoadTLS(opt.TLSCert.Get(c), opt.TLSKey.Get(c), warnings); err != nil {
			return err
		}
		scheme = "https"
	}

	if err := keys.Dir.Prepare(); err != nil {
		return err
	}
	return gateway.ServeTCP(c.Context, address, cfg, func(bound net.Addr) {
		state := fmt.Sprintf("serving %s://%s with the access keys in %s", scheme, bound, keys.Dir)
		env.Say(state)
		if err := service.NewNotifier(env.Getenv).Ready(state); err != nil {
			warnings.Print(err)
		}
	})
}

func gatewayKeyCreate(env *cmdenv.Env, c *cli.Context) error {
	req, err := accessterms.ReadLease(env, c)
	if err != nil {
		return err
	}
	if cmdenv.Opt.Output.Get(c) == cmdenv.FormName {
		return cmdenv.Usagef("--output name would discard the secret, which is printed only once")
	}
	owner, err := cmdenv.OwnerOption(c)
	if err != nil {
		return err
	}
	dir, err := gatewayDir(env, opt.Dir.Get(c))
	if err != nil {
		return err
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	if req.Until, err = cmdenv.ReadExpiryFlag(c, env, api); err != nil {
		return err
	}
	if err := env.MakeOutputPrivate(); err != nil {
		return err
	}
	key, err := dir.Create(c.Context, api, req, string(owner))
	if err != nil {
		return err
	}

	if key.Owner != "" {
		// The key exists, so its secret must be printed even if the check fails.
		actAs, err := access.Check(c.Context, api, fleet.CheckAccessRequest{Operator: key.Name, Operation: "ActAs"})
		if err == nil && !actAs.Allowed {
			env.WarningLines([]fleet.Warning{{
				Message: "the key cannot transfer ownership to " + key.Owner + ": " + actAs.Reason,
				Remedy:  "give it a role with ActAs",
			}})
		}
	}

	return env.Print(c, cmdenv.Result{Value: key, Table: func(w io.Writer) {
		held := accessterms.HeldText(key.Lease.May, key.Lease.Roles)
		terms := fmt.Sprintf("access key %s %s, until %s", key.Name, held, display.Date(key.Lease.Until))
		if key.SecretAccessKey == "" {
			env.Say(terms + "; its secret is unchanged")
			return
		}
		env.Say(terms + "; its secret is not shown again")
		fmt.Fprintf(w, "[%s]\naws_access_key_id = %s\naws_secret_access_key = %s\n", key.Name, key.AccessKeyId, key.SecretAccessKey)
	}})
}

func gatewayKeyLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	dir, err := gatewayDir(env, opt.Dir.Get(c))
	if err != nil {
		return err
	}
	keys, err := dir.List(c.Context, api)
	if err != nil {
		return err
	}

	t := display.NewTable("NAME", "ACCESS KEY", "STATUS", "UNTIL", "OWNER", "ROLES", "MAY")
	for _, key := range keys {
		var until, roles, may string
		if l := key.Lease; l != nil {
			until = display.Date(l.Until)
			roles = strings.Join(l.Roles, " ")
			may = accessterms.GrantText(l.May)
		}
		t.Add(key.Name, key.AccessKeyId, key.Status, until, key.Owner, roles, may)
	}
	names := operator.Map(keys, func(key accesskey.Description) string { return key.Name })
	return env.Print(c, cmdenv.Result{Value: map[string]any{"AccessKeys": keys}, Names: names, Table: t.Write})
}

// gatewayKeyRm removes the named access keys. It disables them all locally before it revokes
// their leases, so that they stop working even if the fleet is unreachable.
func gatewayKeyRm(env *cmdenv.Env, c *cli.Context) error {
	if cmdenv.Opt.DryRun.Get(c) {
		return env.WithClient(c, func(api *client.Client) error { return defverbs.PreviewRevocations(c, api) })
	}

	dir, err := gatewayDir(env, opt.Dir.Get(c))
	if err != nil {
		return err
	}
	names := slices.Compact(slices.Sorted(slices.Values(c.Args().Slice())))
	for _, name := range names {
		if _, err := fleet.ParseOperatorName(name); err != nil {
			return cmdenv.Usagef("%s", err)
		}
	}

	var disabled []string
	var failed error
	for _, name := range names {
		if err := dir.Disable(name); err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		disabled = append(disabled, name)
	}
	if len(disabled) == 0 {
		return failed
	}

	revokeErr := revokeKeys(env, c, dir, disabled)
	return errors.Join(revokeErr, failed)
}

// revokeKeys revokes the leases of disabled access keys. If that fails, it names the keys that remain.
func revokeKeys(env *cmdenv.Env, c *cli.Context, dir accesskey.Dir, names []string) error {
	revoked := 0
	err := env.WithClient(c, func(api *client.Client) error {
		for _, name := range names {
			if err := dir.Revoke(c.Context, api, name); err != nil {
				return err
			}
			revoked++
			env.Say("removed access key " + name + " and revoked its lease")
		}
		return nil
	})
	if err != nil {
		env.Say("the gateway now rejects " + strings.Join(names[revoked:], ", ") + "; repeat the command to revoke the leases too")
	}
	return err
}

// gatewayKeyNames completes the names of access keys.
func gatewayKeyNames(c *cmdenv.Completer, _ string) cmdenv.Completion {
	dir, err := gatewayDir(c.Env, c.Given["dir"])
	if err != nil {
		return cmdenv.Completion{}
	}
	names, _ := dir.Names() // completion prints no errors
	return cmdenv.Choices(names...)
}
