package commandcmd

import (
	"errors"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/flagdef"
	"fleet/node/cli/remoterun"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
)

// RunCommand returns "fleet run".
func RunCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.OneOf(), "run *")
	env.Offer(cmdenv.OneOf(remoterun.Shells...), "SHELL")
	env.Offer(cmdenv.OneOf(cmdenv.ArgsModes...), "MODE")

	return env.Leaf(&cli.Command{
		Name:      "run",
		Category:  cmdenv.CategoryDaily,
		ArgsUsage: "[SET] [FLAGS] [--] COMMAND...",
		Usage:     "run a command on hosts and show the results",
		Description: `Runs a command on the selected hosts, as root by default. The command starts after --,
or at the first word after the hosts that is not a flag. All later words, including
flags, belong to the command.

A single word is a script for each host's shell, so quote the whole command to use
pipes and patterns. Several words arrive unchanged. If one is only a shell operator,
or has shell syntax when there is no terminal, choose with --args exact or --args join.

Without a command, the script is read from --script (its arguments follow --) or from
redirected stdin. Any other redirected stdin requires --stdin.

Select hosts with --all, --node, --target or --label, and remove some with --exclude.
--node takes names, IDs and ClusterShell node sets: web[01-20], web[1-9/2],
rack[1-2]n[01-04], web*, @* (all) and @NAME (a saved target). Combine sets with ","
(union), "!" (difference), "&" (intersection) and "^" (symmetric difference), and
quote them for your shell. --label KEY=A,B matches either value and KEY alone any
value; repeated labels must all match.

Identical results are shown once, with their hosts, followed by totals and advice for
each failure. --diff compares results with the most common one. --no-fold shows each
result when its host finishes, and --live streams output. Both prefix lines with
"HOST:" for stdout and "HOST!" for stderr.

--document NAME runs a document ("fleet document ls") with KEY=VALUE arguments as its
parameters. NAME:VERSION overrides the default version.

The script gets a minimal environment (PATH, HOME, LANG and variables that identify
the command and host) plus --env values, passed unchanged. Other operators can read the
script and its arguments. Pass secrets with --env NAME or --stdin, which are encrypted.

--concurrency limits how many hosts run at a time, and stops at the first failure unless
you pass --max-errors. Running hosts then finish, and the rest end as Terminated. A host
that goes offline keeps its concurrency slot until its timeout.

--request ROLE sends the command to the approvers of one of your roles. It runs on the
hosts selected now once they agree, even if you have detached; offline hosts are skipped
unless you pass --deliver-within.

The command keeps running if the client exits. On a terminal, Ctrl-C asks whether to
cancel or detach, and a second Ctrl-C cancels. Reattach with "fleet command attach".

Examples:
  fleet run --all -- uname -r
  fleet run 'web[01-20]!web07' -- systemctl is-active nginx
  fleet run --label env=prod --label role=web,api --diff -- cat /etc/resolv.conf
  fleet run --node web1,web2 --timeout 10m -- 'apt-get update && apt-get -y upgrade'
  fleet run web1 grep 'worker processes' /etc/app.conf
  fleet run --label role=web --concurrency 10% --max-errors 2 -- apt-get -y upgrade
  fleet run --all --exclude db1 --env "WHO=$USER" --script ./check.sh -- --verbose
  fleet run 'web*' --stdin -- tee /etc/motd < motd
  fleet run 'web*' --document rotate-logs Days=7
  fleet run db1 --request db-admin --reason 'stuck vacuum' -- systemctl restart postgresql

Exit codes: 0 success, 1 request failed or wait interrupted, 2 some hosts failed,
3 no quorum, 4 permission denied, 5 step skipped or output incomplete, 64 usage error`,
		Flags: cmdenv.Flags(cmdenv.SelectFlags(), []cli.Flag{
			cmdenv.Opt.Timeout.Define("kill the command on a host after `DURATION`, 5s to 48h (default 1h)"),
			remoterun.Opt.Script.Define("run the script in `FILE` (- for stdin); the words after -- are its arguments"),
			remoterun.Opt.Stdin.Define("send stdin, up to 96 KiB and sealed, to the command on every host", "i"),
			remoterun.Opt.Shell.Default(run.Auto).Define("`SHELL` to use: auto, sh, bash or powershell; auto is the #! line, bash for bash syntax, or /bin/sh, and PowerShell on Windows"),
			remoterun.Opt.Env.Define("set the environment variable `NAME=VALUE`; NAME alone passes its local value as a secret; repeatable", "e"),
			opt.User.Define("run as `USER` instead of root", "u"),
			remoterun.Opt.Workdir.Define("run in `DIRECTORY`, absolute or relative to the user's home (default: the home directory)"),
			opt.Comment.Define("`TEXT` to store with the command"),
			remoterun.Opt.Notify.Define("report the result to the notification `NAME` (\"fleet notify ls\"), even if you detach; repeatable"),
			cmdenv.Opt.Where.Define("keep only the selected hosts that this inventory `SQL` query returns: \"application WHERE name = 'nginx'\""),
		},
			cmdenv.ArgsFlag(),
			remoterun.DocumentFlags(),
			remoterun.RateControlFlags("all", "0 with --concurrency"),
			sendFlags(),
			remoterun.RolloutFlags(),
			remoterun.RequestRoleFlags(),
			remoterun.AnswerFlags(),
			cmdenv.OutputFlag(),
			cmdenv.ClientFlags(),
		),
	}, cmdenv.AnyArgs, runOnHosts)
}

// sendFlags returns the flags that control how a command is sent.
func sendFlags() []cli.Flag {
	return []cli.Flag{
		remoterun.Opt.DeliverWithin.Default("60s").Define("skip hosts that do not receive the command within `DURATION`, or do not start it within that time of their turn (default 60s; no wait for a host that has been offline for 10m)"),
		remoterun.Opt.Detach.Define("print the command ID and do not wait for results"),
		cmdenv.Opt.DryRun.Define("list the target hosts without running anything"),
		cmdenv.Opt.Yes.Define("do not prompt; on a terminal, fleet prompts for 51 or more hosts (ask-from in the voters' fleet.yaml)", "y"),
	}
}

func runOnHosts(env *cmdenv.Env, c *cli.Context) error {
	role, reason, err := remoterun.RequestedRole(c, "canary", "pause", "comment", "notify")
	if err != nil {
		return err
	}
	if err := errors.Join(remoterun.CheckAnswerFlags(c), remoterun.CheckCanary(env, c)); err != nil {
		return err
	}

	build := remoterun.BuildScriptCommand
	if remoterun.Opt.Document.IsSet(c) {
		// This adds hosts to --node, so it precedes reading the selection.
		if err := remoterun.SplitDocumentArgs(c); err != nil {
			return err
		}
		build = documentToRun
	} else if remoterun.Opt.ParamFrom.IsSet(c) {
		return cmdenv.Usagef("--param-from requires --document")
	}

	selector, err := cmdenv.ReadSelection(c)
	if err != nil {
		return err
	}
	options, err := runOptions(c)
	if err != nil {
		return err
	}
	command, err := build(env, c, options)
	if err != nil {
		return err
	}
	if err := remoterun.CheckUnsentInput(env, c); err != nil {
		return err
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	selector.Role = role
	if err := bindCommand(env, c, api, command, selector); err != nil {
		return err
	}

	if role != "" && !cmdenv.Opt.DryRun.Get(c) {
		return remoterun.RequestRun(env, c, api, command, role, reason)
	}
	return remoterun.Launch(env, c, api, command)
}

// bindCommand resolves a command's document and its hosts, and prints the notes about them.
func bindCommand(env *cmdenv.Env, c *cli.Context, api *client.Client, command *run.Command, selector targets.Selector) error {
	notes, err := command.BindDocument(c.Context, api)
	env.Notes(notes)
	if err != nil {
		return err
	}

	if selector.Role == "" { // a requested role may allow other accounts
		if err := command.UseDefaultAccount(c.Context, api); err != nil {
			return err
		}
	}
	selector.For = command.Permission()
	hosts, err := targets.Resolve(c.Context, api, selector)
	if err != nil {
		return err
	}
	env.Notes(hosts.Notes)
	if env.ErrTTY {
		env.Notes(env.Store().ChangedTargets(api, hosts.Saved))
	}

	if err := env.Where(c, api, hosts); err != nil {
		return err
	}
	if err := env.OnlyOnline(c, api, hosts); err != nil {
		return err
	}

	notes, err = command.Bind(c.Context, api, hosts)
	env.Notes(notes)
	return err
}

// documentToRun returns the command for --document.
func documentToRun(_ *cmdenv.Env, c *cli.Context, options run.Options) (*run.Command, error) {
	if cmdenv.Opt.Args.IsSet(c) {
		return nil, cmdenv.Usagef("--args cannot be used with --document").WithHint("parameter values are always passed unchanged")
	}
	for _, flag := range flagdef.Names(remoterun.Opt.Script, remoterun.Opt.Shell, remoterun.Opt.Env, remoterun.Opt.Workdir, cmdenv.Opt.Timeout) {
		if c.IsSet(flag) {
			return nil, cmdenv.Usagef("--%s cannot be used with --document", flag).
				WithHint("list its parameters with: fleet document show %s", remoterun.Opt.Document.Get(c))
		}
	}

	parameters, err := remoterun.DocumentParameters(c)
	return run.Document(remoterun.Opt.Document.Get(c), parameters, options), err
}

// runOptions reads the flags that scripts, documents and reruns share.
func runOptions(c *cli.Context) (o run.Options, err error) {
	o = run.Options{
		User:        opt.User.Get(c),
		Comment:     opt.Comment.Get(c),
		Concurrency: remoterun.Opt.Concurrency.Get(c),
		MaxErrors:   remoterun.Opt.MaxErrors.Get(c),
	}
	o.Notify, err = remoterun.NotifyOption(c)
	if err != nil {
		return o, err
	}

	if remoterun.Opt.DeliverWithin.IsSet(c) {
		o.DeliverWithin, err = remoterun.Opt.DeliverWithin.Duration(c)
		if err != nil {
			return o, err
		}
	}
	if o.DeliverWithin != 0 && o.DeliverWithin < run.MinDelivery {
		return o, cmdenv.Usagef("invalid --deliver-within %s: expected at least %s", o.DeliverWithin, run.MinDelivery).
			WithHint("to skip offline hosts, use --online")
	}
	return o, remoterun.CheckRateControl(c)
}
