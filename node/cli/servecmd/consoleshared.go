package servecmd

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/flagdef"
	"fleet/node/console"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/inbound"
	"fleet/node/lib/bounded"
	"fleet/node/operator/agekeys"
	"fleet/node/operator/credentials"
	"fleet/node/operator/logins"
	"fleet/node/system/service"
)

const maxConsoleCredential = 64 << 10

func sharedConsoleFlags() []cli.Flag {
	return []cli.Flag{
		opt.Listen.Define("serve a shared console on `ADDRESS:PORT`, or on all addresses for :PORT"),
		opt.TLSCert.Define("`FILE` with the certificate chain in PEM"),
		opt.TLSKey.Define("`FILE` with the certificate's private key in PEM"),
		opt.URL.Define("the `URL` that people open, such as that of a reverse proxy (default: the certificate's first name, and the port)"),
		opt.Fleet.Define("the fleet's `ID`, for --connect without a credential"),
		opt.ReplayKey.Define("`FILE` with an auditor's private key, with which everyone who may replay sessions does so"),
		opt.OnVoter.Define("check passwords even on a voter, which can then read them if it is compromised"),
		opt.Install.Define("install, enable and start the shared console as the systemd service fleet-console"),
		opt.Uninstall.Define("stop and remove that service"),
	}
}

// A consoleFleet is the fleet of a shared console.
type consoleFleet struct {
	id         fleet.ID
	addresses  []string
	credential *identity.Credential
	path       string // credential file
}

func sharedConsole(env *cmdenv.Env, c *cli.Context) error {
	warnings := log.New(env.Err, "warning: ", 0)
	shared, err := sharedConsoleAddress(c)
	if err != nil {
		return err
	}
	idle, err := opt.IdleTimeout.Duration(c)
	if err != nil {
		return err
	}

	if err := service.CheckConsoleFile(env.Getenv("CREDENTIALS_DIRECTORY"), opt.TLSCert.Get(c)); err != nil {
		return err
	}
	if shared.TLS, err = inbound.LoadTLS(opt.TLSCert.Get(c), opt.TLSKey.Get(c), warnings); err != nil {
		return err
	}

	found, err := findConsoleFleet(env, c)
	if err != nil {
		return err
	}
	shared.Credential = found.credential
	shared.Log = log.New(env.Err, "", 0)
	shared.CheckHost = passwordHostCheck(env, c)

	// Only a console with a credential checks passwords, so only that one must stay off the voters.
	if found.credential != nil {
		if err := shared.CheckHost(c.Context); err != nil {
			return err
		}
		if found.credential.Key.Locked() && opt.Install.Get(c) {
			return cmdenv.Usagef("the key of %s is protected, and a service has no terminal or ssh-agent", found.path).
				WithHint("create a credential for the console: fleet operator add NAME --new FILE")
		}
		if err := env.Unlock(c.Context, found.credential); err != nil {
			return err
		}
	}

	cfg := console.Config{IdleTimeout: cmp.Or(idle, console.DefaultIdleTimeout), Dial: env.Dial, ErrorLog: warnings}
	if cfg.Assets, err = console.Assets(); err != nil {
		return err
	}
	if opt.ReplayKey.IsSet(c) {
		if cfg.Identities, err = agekeys.Identities(opt.ReplayKey.Get(c)); err != nil {
			return err
		}
	}
	if opt.Install.Get(c) {
		return installConsole(env, c, shared, found)
	}

	opts := client.Options{Addresses: found.addresses, Now: env.Now, Command: cmdenv.RunningCommand(c), Agent: env.Local(c)}
	if found.credential != nil {
		opts.TrustFloor = found.credential.TrustFloor
	}
	beside := found.path
	if dir := env.Getenv("STATE_DIRECTORY"); dir != "" { // set by systemd
		beside = filepath.Join(dir, string(found.id))
	}
	credentials.PinTrust(&opts, beside, func(note string) { warnings.Print(note) })

	shared.Fleet = logins.NewConnector(found.id, opts, console.LimitConnections(env.Dial))
	server, err := console.ListenShared(cfg, shared)
	if err != nil {
		return err
	}

	state := "serving the shared console at " + server.URL()
	env.Say(state + "; the redirect URL for OIDC providers is " + server.URL() + console.CallbackPath)
	if err := service.NewNotifier(env.Getenv).Ready(state); err != nil {
		warnings.Print(err)
	}
	return server.Serve(c.Context)
}

// sharedConsoleAddress reads --listen and --url, and checks the flags that go with them.
func sharedConsoleAddress(c *cli.Context) (shared console.Shared, err error) {
	for _, name := range flagdef.Names(opt.Port, opt.PrintLink, cmdenv.Opt.Identity) {
		if c.IsSet(name) {
			return shared, cmdenv.Usagef("--%s cannot be used with --listen: it is only for a personal console", name)
		}
	}
	if opt.TLSCert.Get(c) == "" || opt.TLSKey.Get(c) == "" {
		return shared, cmdenv.Usagef("--listen requires --tls-cert and --tls-key, because the console carries passwords and terminals")
	}

	shared.Address, err = gatewayAddress(c)
	if err != nil {
		return shared, err
	}
	if opt.URL.IsSet(c) {
		shared.URL, err = console.ParseURL(opt.URL.Get(c))
	}
	return shared, err
}

// findConsoleFleet identifies the fleet without contacting a voter. Only a flag selects a
// credential, because the environment and the default context belong to the user who starts
// the console.
func findConsoleFleet(env *cmdenv.Env, c *cli.Context) (found consoleFleet, err error) {
	if found.id, err = credentials.ParseFleetID(opt.Fleet.Get(c)); err != nil {
		return found, err
	}
	if found.addresses, err = env.Addresses(c); err != nil {
		return found, err
	}

	if cmdenv.Opt.Credential.Get(c) != "" || cmdenv.Opt.Context.Get(c) != "" {
		cred, path, err := consoleCredential(env, c)
		if err != nil {
			return found, err
		}
		if found.id != "" && found.id != cred.Fleet {
			return found, cmdenv.Usagef("%s belongs to fleet %s, not %s", path, cred.Fleet, found.id)
		}
		found.id = cred.Fleet
		found.credential = &cred
		found.path = path
		if len(found.addresses) == 0 {
			found.addresses = cred.Addresses
		}
	}
	if found.id != "" && len(found.addresses) > 0 {
		return found, nil
	}

	const hint = "use --connect VOTER with --fleet ID, or --credential FILE"
	local := env.Local(c)
	status, err := local.Status(c.Context)
	if err != nil {
		return found, cmdenv.Usagef("cannot find the fleet: %s", err).WithHint(hint)
	}
	if found.id != "" && found.id != status.FleetId {
		return found, cmdenv.Usagef("this host belongs to fleet %s, not %s", status.FleetId, found.id).WithHint(hint)
	}

	found.id = status.FleetId
	if len(found.addresses) == 0 {
		found.addresses = credentials.LocalVoters(c.Context, local, "")
	}
	if len(found.addresses) == 0 && opt.Install.Get(c) { // otherwise, the console asks the agent again later
		return found, cmdenv.Usagef("this host's agent does not have the address of any voter yet").WithHint(hint)
	}
	return found, nil
}

// consoleCredential loads the console's credential. It skips the file permission check in
// systemd's CREDENTIALS_DIRECTORY, where an ACL makes files appear group-readable.
func consoleCredential(env *cmdenv.Env, c *cli.Context) (identity.Credential, string, error) {
	path := cmdenv.Opt.Credential.Get(c)
	if filepath.Dir(path) != env.Getenv("CREDENTIALS_DIRECTORY") {
		return env.Credential(c)
	}
	b, err := bounded.ReadFile(path, maxConsoleCredential)
	if err != nil {
		return identity.Credential{}, "", err
	}
	cred, err := identity.ParseCredential(b, path)
	return cred, path, err
}

// passwordHostCheck returns a function that fails while this host is, or may be, a quorum member.
func passwordHostCheck(env *cmdenv.Env, c *cli.Context) func(context.Context) error {
	allowed := opt.OnVoter.Get(c)
	local := env.Local(c)

	// The installed service may be denied access to the agent, but --install has already run this check.
	installed := env.Getenv("CREDENTIALS_DIRECTORY") != ""

	return func(ctx context.Context) error {
		if allowed {
			return nil
		}
		switch status, err := local.Status(ctx); {
		case err == nil && status.Role != fleet.RoleNameAgent:
			return cmdenv.Usagef("this host is a voter or eligible to vote, so it must not handle users' passwords").
				WithHint("run the console on another host, omit --credential if you use only OIDC, or accept the risk with --on-voter")
		case fleet.KindOf(err) == fleet.Denied && !installed:
			return fleet.Errorf(fleet.Denied, "cannot check that this host is not a voter: %s", err).
				WithHint("%s; or use --on-voter", fleet.HintOf(err))
		}
		return nil
	}
}

func installConsole(env *cmdenv.Env, c *cli.Context, shared console.Shared, found consoleFleet) (err error) {
	if shared.Address.Port == 0 {
		return cmdenv.Usagef("--install requires a fixed port in --listen")
	}
	url := shared.URL
	if url == "" {
		if url, err = console.DefaultURL(shared.TLS, shared.Address.Port); err != nil {
			return err
		}
	}

	spec := service.Console{
		Version: env.Version,
		Args:    []string{"--listen", opt.Listen.Get(c), "--fleet", string(found.id), "--connect", strings.Join(found.addresses, ",")},
		Files:   map[string]string{"tls-cert": opt.TLSCert.Get(c), "tls-key": opt.TLSKey.Get(c)},
		LowPort: shared.Address.Port < 1024,
	}
	if spec.Binary, err = cmdenv.ProgramPath(); err != nil {
		return err
	}
	if found.credential != nil {
		spec.Files["credential"] = found.path
	}
	if opt.ReplayKey.IsSet(c) {
		spec.Files[opt.ReplayKey.Name] = opt.ReplayKey.Get(c)
	}
	for _, name := range flagdef.Names(opt.URL, opt.IdleTimeout, opt.OnVoter) {
		if c.IsSet(name) {
			spec.Args = append(spec.Args, fmt.Sprintf("--%s=%v", name, c.Value(name)))
		}
	}

	if err := service.InstallConsole(c.Context, spec); err != nil {
		return err
	}
	env.Say("fleet-console.service is serving " + url + "; the redirect URL for OIDC providers is " + url + console.CallbackPath)
	env.Say("after you renew the certificate, run: systemctl restart fleet-console")
	return nil
}

func uninstallConsole(env *cmdenv.Env, c *cli.Context) error {
	if opt.Install.Get(c) {
		return cmdenv.Usagef("--install cannot be used with --uninstall")
	}
	removed, err := service.UninstallConsole(c.Context)
	switch {
	case err != nil:
		return err
	case removed:
		env.Say("stopped and removed fleet-console.service")
	default:
		env.Say("nothing to do: fleet-console.service is not installed")
	}
	return nil
}
