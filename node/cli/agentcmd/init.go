package agentcmd

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/hostconfig"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/platforms"
	"fleet/node/operator/setup"
	"fleet/node/system/config"
)

// InitCommand returns "fleet init".
func InitCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "init", Category: cmdenv.CategoryHost, Usage: "create a new fleet with this host as its first voter",
		Description: `Create the root key and the first operator's credential, install and start the
service, and wait until the agent is ready. Keep the root key on removable media: you
need it to change the quorum, for "fleet quorum renew" and "fleet ca rotate", for
emergency sessions and for recovery.

Host settings given as flags are saved to ` + config.DefaultFile + `.
If init is interrupted, run it again to finish.

Example:
  fleet init --name acme --root-key /media/usb/acme.key

Exit codes: 0 success, 1 failed, 3 no quorum, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Name.Define("`NAME` of the fleet"),
			cmdenv.Opt.RootKey.Define("write the root key to a new `FILE`, outside the data directory"),
			opt.Passphrase.Define("encrypt the root key with a passphrase, prompted for or read from the file named by FLEET_ROOT_PASSPHRASE_FILE"),
			hostconfig.Opt.NodeName.Define("`NAME` of this host (default: the system's host name)"),
			opt.Operator.Define("`NAME` of the first operator (default: user@host)"),
			cmdenv.Opt.Credential.Define("write the operator's credential to a new `FILE` (default ~/.config/fleet/NAME)"),
		}, enrolFlags(), hostconfig.Flags()),
	}, cmdenv.NoArgs, initFleet)
}

func initFleet(env *cmdenv.Env, c *cli.Context) error {
	opts, err := initOptions(env, c)
	if err != nil {
		return err
	}
	cfg, err := hostconfig.Load(env, c)
	if err != nil {
		return err
	}
	if runtime.GOOS != "linux" {
		env.WarningLines([]fleet.Warning{platforms.OfVoter("this host")})
	}

	env.IgnoreBrokenPipe() // a closed stdout must not leave the host enrolled but not started

	// A cloned machine has the data directory of its original, and must not resume as that host.
	if err := checkCopy(c.Context, env, cfg); err != nil {
		return err
	}
	if enrolled, err := enrollment.ReadEnrolledFleet(cfg.DataDir); err == nil && enrolled != nil {
		return initAgain(env, c, cfg, opts, enrolled)
	}

	if opts.NodeName, err = setup.NodeName(cfg, env.Hostname); err != nil {
		return err
	}
	if opts.Operator == "" {
		opts.Operator = cmdenv.OperatorName(opts.NodeName)
	}
	opts.DataDir = cfg.DataDir
	if opts.Advertise, err = setup.Advertise(c.Context, cfg, setup.DefaultRoute...); err != nil {
		return err
	}

	// plan is nil if no service is to be installed, which is the case with --foreground and --enroll-only.
	plan, err := planServiceInstall(env, c, cfg)
	if err != nil {
		return err
	}
	if err := preflight(env, c, cfg, plan); err != nil {
		return err
	}

	if opt.Passphrase.Get(c) || env.Getenv(cmdenv.PassphraseFile) != "" {
		if opts.Passphrase, err = env.NewPassphraseOf("the root key", cmdenv.PassphraseFile); err != nil {
			return err
		}
	}
	r, err := enrollment.Init(c.Context, *opts)
	if err != nil {
		return err
	}

	env.Sent = true // later errors are not usage errors
	printInitResult(env, c, cfg, opts, r, plan)

	// The warning normally comes last. With --foreground, startAfterEnroll does not return until the
	// agent exits, so without a service the warning comes first.
	if plan == nil {
		warnOneVoter(env, r.NodeName)
		return startAfterEnroll(env, c, cfg, plan)
	}
	startErr := startAfterEnroll(env, c, cfg, plan)
	warnOneVoter(env, r.NodeName)
	return startErr
}

// initAgain handles init on an enrolled host. It continues only if opts describe the same fleet.
func initAgain(env *cmdenv.Env, c *cli.Context, cfg *config.Config, opts *enrollment.InitOptions, enrolled *enrollment.Fleet) error {
	key, err := identity.ReadRootKeyFile(opts.RootKeyPath)
	switch {
	case enrolled.Name != opts.Name:
		return enrolled.AlreadyEnrolledError(cfg.DataDir)
	case errors.Is(err, fs.ErrNotExist): // normal once the root key has been moved offline
		env.Tellf("%s not found; the root key was generated when the fleet was created\n", opts.RootKeyPath)
	case err != nil || key.Fleet != enrolled.Fleet:
		return enrolled.AlreadyEnrolledError(cfg.DataDir)
	}
	return resumeEnrollment(env, c, cfg, enrolled)
}

func initOptions(env *cmdenv.Env, c *cli.Context) (*enrollment.InitOptions, error) {
	name := opt.Name.Get(c)
	if name == "" {
		return nil, cmdenv.Usagef("--name is required").WithHint("name the fleet with --name NAME")
	}
	if err := fleet.CheckName(name); err != nil {
		return nil, err
	}
	if cmdenv.Opt.RootKey.Get(c) == "" {
		return nil, cmdenv.Usagef("--root-key is required").
			WithHint("use --root-key FILE, preferably on removable media; you need the key to add, remove or recover voters")
	}

	credential := cmdenv.Opt.Credential.Get(c)
	if credential == "" {
		dir := env.CredentialDir()
		if dir == "" {
			return nil, cmdenv.Usagef("cannot determine the home directory").WithHint("use --credential FILE")
		}
		credential = filepath.Join(dir, name)
	}

	return &enrollment.InitOptions{
		Name:           name,
		RootKeyPath:    cmdenv.Opt.RootKey.Get(c),
		CredentialPath: credential,
		Operator:       fleet.OperatorName(opt.Operator.Get(c)),
		Now:            env.Now,
	}, nil
}

// printInitResult prints the new fleet's identity, and where its keys and files are.
func printInitResult(env *cmdenv.Env, c *cli.Context, cfg *config.Config, opts *enrollment.InitOptions, r *enrollment.InitResult, p *setup.Plan) {
	fmt.Fprintf(env.Out, "fleet       %s  %s\n", r.Name, r.Fleet)
	fmt.Fprintf(env.Out, "node        %s  %s  at %s\n", r.NodeName, r.Node, opts.Advertise)
	printAdvertiseHint(env, cfg, opts.Advertise, p)

	fmt.Fprintf(env.Out, "root key    %s   store it offline; needed to add, remove or recover quorum hosts\n", r.RootKeyPath)

	credentialPath := env.Tilde(r.CredentialPath)
	fmt.Fprintf(env.Out, "credential  %s   for operator %q, with all permissions\n", credentialPath, opts.Operator)
	fmt.Fprintf(env.Out, "            root on this host can use it; to prevent that, import it on your own machine "+
		"(fleet login --key-file FILE), then run here: rm %s\n", credentialPath)

	printLocations(env, cfg, p)
	printStartHint(env, c, cfg)
}

// printAdvertiseHint explains how to advertise another of this host's addresses. The detected one
// is unreachable if NAT gives every machine the same address.
func printAdvertiseHint(env *cmdenv.Env, cfg *config.Config, advertised string, p *setup.Plan) {
	others := setup.OtherAddresses(cfg, advertised)
	if len(others) == 0 {
		return
	}

	instruction := "run the agent with --advertise " + others[0]
	if p != nil { // a service reads its settings from a file
		restart, _ := p.Manager.Commands()
		instruction = fmt.Sprintf("write \"advertise: %s\" into %s, then %s", others[0], p.Spec.Config, restart)
	}

	fmt.Fprintf(env.Out, "address     %s   other hosts must reach this address; to use %s instead: %s\n",
		advertised, strings.Join(others, ", "), instruction)
}

func warnOneVoter(env *cmdenv.Env, name string) {
	env.Tellf("%s     only one voter: if %s stops, the fleet has no quorum. Next, join two more hosts (fleet activation create) and run fleet quorum add\n",
		env.Paint(env.ErrTTY, cmdenv.Yellow, "WARNING"), name)
}
