package nodecmd

import (
	"errors"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/patchflags"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
)

const holdExits = `

Exit codes: 0 success, 1 request failed or wait interrupted, 2 some hosts failed,
3 no quorum, 4 permission denied, 64 usage error`

func nodeDrainCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "drain", ArgsUsage: "NODE...", Usage: "take hosts out of service for maintenance",
		Description: `Takes hosts out of service until you run "fleet node release". They still accept
commands, patches and reboots, but nothing else returns them to service, and the
other members of their cluster wait.

A host is not drained while another member of its cluster is down or out of service,
unless the label cluster-max-down allows that. The scripts run as root. Without them,
fleet only records that the host is out of service.

Examples:
  fleet node drain web3 --reason 'new disk'
  fleet node drain web3 --before drain.sh --after undrain.sh --health health.sh` + holdExits,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Reason.Define("show `TEXT` as the reason in fleet status and fleet node show"),
			patchflags.Opt.Before.Define("run the script `FILE` now, to take the host out of service"),
			patchflags.Opt.After.Define("run the script `FILE` when the host is released, to return it to service"),
			patchflags.Opt.Health.Define("require the script `FILE` to pass after --after"),
		}, holdFlags()),
	}, cmdenv.MinArgs(1), nodeDrain)
}

func nodeReleaseCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "release", ArgsUsage: "NODE...", Usage: "return drained hosts to service",
		Description: `Returns hosts to service that you, or a failed patch run, reboot or association,
have taken out. "fleet node show" lists who holds a host.

The host runs the --after script of each holder, and then each --health script. If
one fails, the host stays drained. So does a host on which patching has left a service
down or a package broken. A change that is in progress keeps the host until it ends.

Examples:
  fleet node release web3
  fleet node release web3 --after corrected.sh` + holdExits,
		Flags: cmdenv.Flags([]cli.Flag{
			patchflags.Opt.After.Define("replace the stored --after scripts with the script `FILE`"),
			patchflags.Opt.Health.Define("replace the stored --health scripts with the script `FILE`"),
			opt.Holder.Define("also end the hold of the person `NAME`"),
			opt.Force.Define("skip all checks, and release the host even if an --after script fails"),
		}, holdFlags()),
	}, cmdenv.MinArgs(1), nodeRelease)
}

func holdFlags() []cli.Flag {
	return cmdenv.Flags(cmdenv.YesFlag("do not ask for confirmation for many hosts"), cmdenv.OutputFlag(), cmdenv.ClientFlags())
}

func nodeDrain(env *cmdenv.Env, c *cli.Context) error {
	before, beforeErr := patchflags.ReadHook(c, patchflags.Opt.Before)
	after, afterErr := patchflags.ReadHook(c, patchflags.Opt.After)
	health, healthErr := patchflags.ReadHook(c, patchflags.Opt.Health)
	if err := errors.Join(beforeErr, afterErr, healthErr); err != nil {
		return err
	}

	command, err := run.Drain(strings.TrimSpace(opt.Reason.Get(c)), before, after, health)
	if err != nil {
		return err
	}
	return sendToNodes(env, c, command)
}

func nodeRelease(env *cmdenv.Env, c *cli.Context) error {
	after, afterErr := patchflags.ReadHook(c, patchflags.Opt.After)
	health, healthErr := patchflags.ReadHook(c, patchflags.Opt.Health)
	if err := errors.Join(afterErr, healthErr); err != nil {
		return err
	}

	command, err := run.Release(opt.Holder.Get(c), after, health, opt.Force.Get(c))
	if err != nil {
		return err
	}
	return sendToNodes(env, c, command)
}

// sendToNodes runs a command on the hosts that the arguments select, and prints the results.
func sendToNodes(env *cmdenv.Env, c *cli.Context, command *run.Command) error {
	if err := cmdenv.CheckForm(c); err != nil {
		return err
	}
	api, err := env.ConnectWith(c, func(_ identity.Credential, o *client.Options) { o.Timeout = 0 }) // scripts can take minutes
	if err != nil {
		return err
	}
	defer api.Close()

	hosts, err := targets.Resolve(c.Context, api, targets.Selector{Sets: c.Args().Slice(), For: command.Permission()})
	if err != nil {
		return err
	}
	env.Notes(hosts.Notes)

	notes, err := command.Bind(c.Context, api, hosts)
	env.Notes(notes)
	if err != nil {
		return err
	}
	if err := env.ConfirmMany(c, len(command.Nodes)); err != nil {
		return err
	}

	results, err := command.SendAndWait(c.Context, api)
	if err != nil {
		if c.Context.Err() != nil {
			env.Say("the hosts continue; follow them with: fleet command attach last")
		}
		return err
	}
	return remoterun.PrintOutcomes(env, c, results)
}

// holdsText says who keeps a host out of service, why and since when.
func holdsText(holds []fleet.Hold) string {
	var parts []string
	for _, h := range holds {
		parts = append(parts, "since "+display.Date(h.Since)+": "+h.String())
	}
	return strings.Join(parts, "; ")
}
