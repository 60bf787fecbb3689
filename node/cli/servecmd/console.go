package servecmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"sync"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/console"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/credentials"
)

// ConsoleCommand returns "fleet console".
func ConsoleCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "console", Category: cmdenv.CategoryDaily, Usage: "open the web console in your browser, or serve it to a team",
		Description: `Serves the web console on 127.0.0.1 with your permissions, and opens your browser
(BROWSER selects one). It stops on Ctrl-C, or when nobody has used it for
--idle-timeout.

A login link works once, within 5 minutes. To get one for another browser or an SSH
tunnel, press Enter or use --print-link. Anyone who uses the link acts as you.

With --listen, it is a shared console for other machines. TLS is required. People log in
through an identity provider (see "fleet sso"), and each acts under their own lease. Give
OIDC providers the redirect URL https://NAME[:PORT]/sso/callback.

A shared console never uses your default credential or FLEET_CREDENTIAL. It finds the
fleet through --credential, the local agent, or --connect with --fleet. To check LDAP
passwords, it needs the --credential of one of the provider's consoles, and must not run
on a voter. Renewed certificates apply at once; with --install, they apply after
"systemctl restart fleet-console", which logs everyone out. With --replay-key, everyone
whose roles allow ReplaySession can replay the recordings that are encrypted to that key.

Examples:
  fleet console
  fleet console --identity auditor.key
  ssh -t -L 7791:127.0.0.1:7791 admin1 fleet console --port 7791 --print-link
  fleet console --listen :8443 --tls-cert fullchain.pem --tls-key privkey.pem
  fleet console --listen :443 --tls-cert fullchain.pem --tls-key privkey.pem --credential console.key --install

Exit codes: 0 stopped, 1 failed, 4 permission denied, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Port.Define("listen on `PORT` (default: a free port)"),
			opt.PrintLink.Define("print a one-time login link instead of opening a browser"),
			opt.IdleTimeout.Define("log out after `DURATION` without keyboard or mouse input; a personal console also stops (default 30m)"),
			cmdenv.Opt.Identity.Define("`FILE` with an auditor's private key, to replay sessions", "i"),
		}, sharedConsoleFlags(), cmdenv.SocketFlag(), cmdenv.ClientFlags()),
	}, cmdenv.NoArgs, serveConsole)
}

func serveConsole(env *cmdenv.Env, c *cli.Context) error {
	if opt.Uninstall.Get(c) {
		return uninstallConsole(env, c)
	}
	if opt.Listen.IsSet(c) {
		return serveSharedConsole(env, c)
	}
	for _, flag := range sharedConsoleFlags() {
		if name := flag.Names()[0]; c.IsSet(name) {
			return cmdenv.Usagef("--%s requires --listen", name).WithHint("for example --listen :8443")
		}
	}
	return servePersonalConsole(env, c)
}

// servePersonalConsole serves the console on loopback with the user's own credential.
func servePersonalConsole(env *cmdenv.Env, c *cli.Context) error {
	cfg, err := consoleConfig(env, c)
	if err != nil {
		return err
	}
	if err := env.MakeOutputPrivate(); err != nil { // it gets the login links
		return err
	}
	server, err := console.Listen(c.Context, cfg)
	if err != nil {
		return err
	}

	var printing sync.Mutex
	printLink := func() {
		printing.Lock()
		defer printing.Unlock()
		link, _ := server.LoginLink()
		fmt.Fprintln(env.Out, link)
	}
	fmt.Fprintf(env.Err, "The console is at %s. Press Ctrl-C to stop it.\n", server.URL())
	if env.InTTY {
		fmt.Fprintln(env.Err, "Press Enter to print a one-time login link.")
		go func() { // ends with the process: a read from the terminal cannot be interrupted
			for lines := bufio.NewScanner(env.In); lines.Scan(); {
				printLink()
			}
		}()
	}

	if opt.PrintLink.Get(c) {
		printLink()
	}
	err = serveAndOpen(env, c, server)
	if errors.Is(err, console.ErrIdle) {
		fmt.Fprintf(env.Err, "The console stopped after %s without input.\n", display.Short(cfg.IdleTimeout))
		return nil
	}
	return err
}

// serveAndOpen serves the console until it stops. Meanwhile it opens a browser, unless --print-link is set.
func serveAndOpen(env *cmdenv.Env, c *cli.Context, server *console.Server) error {
	ctx, stop := context.WithCancel(c.Context)
	defer stop()

	var opening sync.WaitGroup
	var openErr error
	if !opt.PrintLink.Get(c) {
		opening.Go(func() {
			openErr = openBrowser(ctx, env, server)
			if openErr != nil {
				stop()
			}
		})
	}

	serveErr := server.Serve(ctx)
	stop()
	opening.Wait()
	if errors.Is(serveErr, console.ErrIdle) {
		return serveErr
	}
	return cmp.Or(openErr, serveErr)
}

// openBrowser opens the console in a browser. It fails only if the user has no other way to log
// in: on a terminal, they can press Enter for a link.
func openBrowser(ctx context.Context, env *cmdenv.Env, server *console.Server) error {
	err := server.OpenBrowser(ctx, env.Getenv)
	if err == nil {
		return nil
	}
	if env.InTTY {
		env.Say(fmt.Sprintf("cannot open a browser: %s", err))
		return nil
	}
	return fleet.Errorf(fleet.Other, "cannot open a browser: %w", err).WithHint("use --print-link, and open the link yourself")
}

func consoleConfig(env *cmdenv.Env, c *cli.Context) (cfg console.Config, err error) {
	cfg = console.Config{Port: opt.Port.Get(c), Dial: env.Dial, ErrorLog: log.New(env.Err, "warning: ", 0), Directory: env.Store()}
	if cfg.Port < 0 || cfg.Port > 65535 {
		return cfg, cmdenv.Usagef("invalid --port %d: expected 1 to 65535", cfg.Port)
	}
	idle, err := opt.IdleTimeout.Duration(c)
	if err != nil {
		return cfg, err
	}
	cfg.IdleTimeout = cmp.Or(idle, console.DefaultIdleTimeout)

	if cfg.Assets, err = console.Assets(); err != nil {
		return cfg, err
	}
	if cmdenv.Opt.Identity.IsSet(c) {
		if cfg.Identities, err = env.Identities(c); err != nil {
			return cfg, err
		}
	}

	cred, path, opts, err := env.ClientOptions(c)
	if err != nil {
		return cfg, err
	}
	cfg.Connect = func(ctx context.Context, stale bool) (*client.Client, error) {
		opts := opts
		opts.Stale = stale
		return credentials.Open(ctx, cred, path, opts, env.Say)
	}
	cfg.Open = func(ctx context.Context, lease identity.Credential, stale bool) (*client.Client, error) {
		opts := opts
		opts.Stale = stale
		credentials.PinTrust(&opts, path, env.Say)
		return client.Open(ctx, lease, opts)
	}
	return cfg, nil
}
