package commandcmd

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/run"
)

func rerunCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name:      "rerun",
		ArgsUsage: "COMMAND",
		Usage:     "run a command again",
		Description: `Sends a new command with the same document, parameters, user, --concurrency,
--max-errors, --notify and targets. Label selectors are evaluated again; named hosts
stay the same. Output and prompts are as in "fleet run".

--failed and --node narrow the original hosts. A patch scan or install uses each
host's current baseline, unless the original command named one.

` + commandArgHelp + `

Examples:
  fleet command rerun last --failed
  fleet command rerun 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b --node 'web[01-20]' --dry-run

Exit codes: 0 success, 1 request failed or wait interrupted, 2 some hosts failed,
3 no quorum, 4 permission denied, 5 output incomplete, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Failed.Define("run only on hosts that finished without success"),
			cmdenv.Opt.Node.Define("run only on the original hosts that are in `SET`", "w"),
			cmdenv.Opt.Timeout.Define("kill the command on a host after `DURATION`, 5s to 48h (default: as before)"),
		}, remoterun.RateControlFlags("as before", "as before, or 0 with --concurrency"), sendFlags(), remoterun.AnswerFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
	}, cmdenv.OneArg, rerun)
}

func rerun(env *cmdenv.Env, c *cli.Context) error {
	if err := remoterun.CheckAnswerFlags(c); err != nil {
		return err
	}
	if err := run.CheckID(c.Args().First()); err != nil {
		return err
	}

	r := run.Rerun{Failed: opt.Failed.Get(c)}
	var err error
	r.Options, err = runOptions(c)
	if err != nil {
		return err
	}
	r.Timeout, err = run.ParseTimeout(cmdenv.Opt.Timeout.Get(c))
	if err != nil {
		return err
	}

	// --timeout limits the command on each host, not the wait for all of them.
	api, err := env.ConnectWith(c, func(_ identity.Credential, o *client.Options) { o.Timeout = 0 })
	if err != nil {
		return err
	}
	defer api.Close()

	id, err := findCommand(env, c, api, c.Args().First())
	if err != nil {
		return err
	}
	d, err := run.Describe(c.Context, api, id)
	if err != nil {
		return err
	}
	r.Sets, err = cmdenv.HostSets(cmdenv.Opt.Node.Get(c))
	if err != nil {
		return err
	}
	command, notes, err := run.Again(c.Context, api, d.Command, d.CommandInvocations, r)
	env.Notes(notes)
	if err != nil {
		return err
	}

	if !cmdenv.Opt.DryRun.Get(c) {
		names := display.EscapeCell(cmdenv.FoldViews(command.Nodes))
		summary := display.EscapeCell(display.Truncate(run.Summary(d.Command), 100))
		fmt.Fprintf(env.Err, "rerunning on %s (%d): %s\n", names, len(command.Nodes), summary)

		// A note has said what is left out, which can be the scripts that drain the hosts.
		if sentByVoters := fleet.IsDerivedID(d.Command.CommandId); sentByVoters && env.InTTY {
			if err := env.ConfirmUnlessYes(c, "Repeat only the document?"); err != nil {
				return err
			}
		}
	}
	return remoterun.Launch(env, c, api, command)
}
