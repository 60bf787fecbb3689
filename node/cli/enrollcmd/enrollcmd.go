// Package enrollcmd has "fleet enroll" and "fleet unenroll", which install and remove fleet over ssh.
package enrollcmd

import (
	"fmt"
	"maps"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/enroll"
)

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	All, AskPass, AskSudo, Force, ForwardAgent, OpenFirewall, Passphrase flagdef.Bool

	AdvertiseSSH flagdef.Bool `flag:"advertise-ssh"`

	Concurrency flagdef.Int

	Binary, SetLabel flagdef.List

	SSHOption flagdef.List `flag:"ssh-option"`

	Inventory, New, Voters flagdef.String
}]()

// EnrollCommand returns "fleet enroll".
func EnrollCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "enroll", Category: cmdenv.CategoryHost, ArgsUsage: "[DESTINATION...]",
		Usage: "install fleet on hosts over ssh, in a new fleet or yours",
		Description: `Check all hosts, install and join those that pass, and run a test command on each. This
uses your ssh and its configuration, and sudo unless you log in as root. After a failure
or an interruption, repeat the command to finish. Members get the labels that they lack,
and hosts of another fleet are never changed.

A DESTINATION is a host or node set with an optional USER@, or @./FILE for a list of
them. With --inventory, it selects some of the inventory's hosts, and can be @GROUP.

With --new, nothing is created until all voters pass the checks. The root key and your
credential are created on this machine and stay here.

Examples:
  fleet enroll --new acme --root-key acme.key 'host[1-3]'
  fleet enroll 'admin@web[01-27]' --ask-sudo --set-label role=web
  fleet enroll --inventory hosts.ini --dry-run

Exit codes: 0 success, 1 failed, 2 some hosts failed, 3 no quorum, 4 permission denied,
64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.New.Define("create a fleet with this `NAME`, instead of adding hosts to the current one"),
			cmdenv.Opt.RootKey.Define("with --new, write the root key to `FILE`"),
			opt.Passphrase.Define("with --new, encrypt the root key with a passphrase, prompted for or read from the file named by " + cmdenv.PassphraseFile),
			opt.Voters.Define("with --new, the node `SET` of one, three or five voters (default: all of one or three hosts)"),
			opt.AdvertiseSSH.Define("with --new, let the voters advertise the addresses at which ssh reaches them (default: that of their default route)"),
			opt.Inventory.Define("Ansible inventory `FILE`, in INI or YAML; each group becomes a label group/NAME=true, which @NAME selects", "i"),
			opt.SetLabel.Define("give each host the label `KEY=VALUE`; may be repeated"),
			opt.Binary.Define("install this fleet binary `FILE` on hosts of its architecture; may be repeated (default: this binary)"),
			opt.OpenFirewall.Define("open fleet's port where ufw or firewalld is active"),
		}, sshRunFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.AnyArgs, cmdenv.WithFormatCheck(enrollHosts))
}

// sshRunFlags returns the flags that enroll and unenroll share.
func sshRunFlags() []cli.Flag {
	return []cli.Flag{
		opt.AskPass.Define("prompt for the ssh password of hosts that accept none of your keys; or put it in the file named by "+sshPasswordFile, "k"),
		opt.AskSudo.Define("prompt for the sudo password; or put it in the file named by "+sudoPasswordFile, "K"),
		opt.ForwardAgent.Define("forward your ssh agent, if sudo authenticates with it; the hosts can then use all of its keys"),
		opt.SSHOption.Define("pass `OPTION` to ssh -o, such as ProxyJump=bastion; may be repeated"),
		opt.Concurrency.Default(enroll.DefaultConcurrency).Define(fmt.Sprintf("work on `N` hosts at once (default %d)", enroll.DefaultConcurrency)),
		cmdenv.Opt.DryRun.Define("stop after the checks"),
	}
}

func enrollHosts(env *cmdenv.Env, c *cli.Context) error {
	options, err := readOptions(env, c)
	if err != nil {
		return err
	}

	progress := newProgress(env)
	options.Observer = progress
	env.IgnoreBrokenPipe()
	env.Sent = true
	result, runErr := enroll.Run(c.Context, *options)
	progress.reportProblems(result)
	if result == nil {
		return runErr
	}

	writeLabelChanges(env, result, options.DryRun)
	if err := printResult(env, c, result, summary(result, options.DryRun)); err != nil {
		return err
	}
	return exitStatus(result, runErr)
}

func exitStatus(result *enroll.Result, runErr error) error {
	if runErr == nil && len(result.In(enroll.Failed)) > 0 {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return runErr
}

// readSharedOptions reads the options of both enroll and unenroll. It does not prompt.
func readSharedOptions(env *cmdenv.Env, c *cli.Context) (_ *enroll.Options, err error) {
	options := &enroll.Options{Concurrency: opt.Concurrency.Get(c), DryRun: cmdenv.Opt.DryRun.Get(c), Now: env.Now}
	if options.Concurrency < 1 {
		return nil, cmdenv.Usagef("invalid --concurrency %d: expected at least 1", options.Concurrency)
	}
	options.Targets, err = readTargets(env, c)
	return options, err
}

// prepareLogins finds the binaries, asks for the passwords, and completes the targets.
func prepareLogins(env *cmdenv.Env, c *cli.Context, options *enroll.Options) (*logins, error) {
	program, err := env.Program()
	if err != nil {
		return nil, fmt.Errorf("locate this binary: %w", err)
	}
	options.Binaries, err = enroll.LoadBinaries(opt.Binary.Get(c), program)
	if err != nil {
		return nil, err
	}

	settings, err := readLogins(env, c, program)
	if err != nil {
		return nil, err
	}
	for i := range options.Targets {
		settings.apply(&options.Targets[i])
	}
	return settings, nil
}

func readOptions(env *cmdenv.Env, c *cli.Context) (*enroll.Options, error) {
	labels, err := readLabels(c)
	if err != nil {
		return nil, err
	}
	options, err := readSharedOptions(env, c)
	if err != nil {
		return nil, err
	}
	if len(options.Targets) == 0 {
		return nil, cmdenv.Usagef("no hosts to enroll").WithHint("name them, as in 'web[01-20]', or use --inventory FILE")
	}
	options.OpenFirewall = opt.OpenFirewall.Get(c)
	for _, target := range options.Targets {
		maps.Copy(target.Labels, labels)
	}

	if opt.New.IsSet(c) {
		err = useNewFleet(env, c, options)
	} else {
		err = useCurrentFleet(env, c, options)
	}
	if err != nil {
		return nil, err
	}

	_, err = prepareLogins(env, c, options)
	return options, err
}

func useCurrentFleet(env *cmdenv.Env, c *cli.Context, options *enroll.Options) (err error) {
	if flagdef.AnySet(c, cmdenv.Opt.RootKey, opt.Voters, opt.Passphrase, opt.AdvertiseSSH) {
		return cmdenv.Usagef("--root-key, --voters, --passphrase and --advertise-ssh require --new").
			WithHint("to add voters to an existing fleet, enroll the hosts and run fleet quorum add; " +
				"if you have lost your credential, run: fleet login HOST --root-key FILE")
	}

	options.Credential, options.CredentialPath, options.Client, err = env.ClientOptions(c)
	if cmdenv.IsNoCredential(err) {
		return fleet.Errorf(fleet.KindOf(err), "%w", err).
			WithHint("create a fleet with --new NAME --root-key FILE, or first run fleet login; if you have lost your credential, run: fleet login HOST --root-key FILE")
	}
	return err
}

func useNewFleet(env *cmdenv.Env, c *cli.Context, options *enroll.Options) error {
	if err := checkNewFleetFlags(env, c); err != nil {
		return err
	}
	voters, err := groupsOfTargets(options.Targets).expand(opt.Voters.Get(c))
	if err != nil {
		return fmt.Errorf("--voters: %w", err)
	}
	hostname, err := env.Hostname()
	if err != nil {
		return err
	}
	timeout, err := cmdenv.Opt.Timeout.Duration(c)
	if err != nil {
		return err
	}

	options.Client = client.Options{Dial: env.Dial, Now: env.Now, Timeout: timeout, Command: cmdenv.RunningCommand(c)}
	options.New = &enroll.NewFleet{
		Name:        opt.New.Get(c),
		Voters:      voters,
		Operator:    cmdenv.OperatorName(hostname),
		RootKeyPath: cmdenv.Opt.RootKey.Get(c),
		Credentials: env.Store(),
		OpenRootKey: func() (*identity.RootKeyFile, identity.PrivateKey, error) { return env.OpenRootKey(c) },
		Unlock:      env.Unlock,

		AdvertiseSSH: opt.AdvertiseSSH.Get(c),
	}

	wantsPassphrase := opt.Passphrase.Get(c) || env.Getenv(cmdenv.PassphraseFile) != ""
	if wantsPassphrase && !options.DryRun {
		options.New.NewPassphrase = func() ([]byte, error) { return env.NewPassphraseOf("the root key", cmdenv.PassphraseFile) }
	}
	return nil
}

func checkNewFleetFlags(env *cmdenv.Env, c *cli.Context) error {
	switch {
	case cmdenv.Opt.RootKey.Get(c) == "":
		return cmdenv.Usagef("--new requires --root-key").
			WithHint("name a new file with --root-key FILE; you need the key to add, remove or recover voters")
	case flagdef.AnySet(c, cmdenv.Opt.Context, cmdenv.Opt.Credential, cmdenv.Opt.Connect):
		return cmdenv.Usagef("--context, --credential and --connect select an existing fleet, and cannot be used with --new")
	case env.CredentialDir() == "":
		return cmdenv.Usagef("cannot determine the home directory").WithHint("set HOME or XDG_CONFIG_HOME")
	}
	return fleet.CheckName(opt.New.Get(c))
}
