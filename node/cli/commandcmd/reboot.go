package commandcmd

import (
	"context"
	"errors"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/patchflags"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
)

// RebootCommand returns "fleet reboot".
func RebootCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "reboot", Category: cmdenv.CategoryDaily, ArgsUsage: "[SET...]", Usage: "reboot hosts and wait until they are back",
		Description: `Reboots the selected hosts, a few at a time, and stops at the first failure.

A host succeeds once it has booted and its agent is connected. With systemd, the
services, sockets and mounts that it had before must then stay up for ten seconds.

Hosts with the same "cluster" label reboot one at a time, and not while another is
being patched. Voters go last, one at a time, and only while all others are online.
Each host first gives its running commands ten minutes to finish.

--before, --after and --health work as in "fleet patch install". A host that stays
drained holds its cluster back until you repair it and run "fleet patch scan HOST".

The reboots continue if the client exits, or if this machine is one of the hosts.
Follow them with "fleet command attach", or stop them with "fleet command cancel".

Examples:
  fleet reboot web1
  fleet reboot --label role=web --concurrency 1
  fleet reboot --label cluster=web --before drain.sh --after undrain.sh --health health.sh
  fleet reboot --all --exclude db1 --dry-run

Exit codes: 0 all hosts are back, 1 request failed or wait interrupted,
2 some hosts failed, 3 no quorum, 4 permission denied, 5 output incomplete,
64 usage error`,
		Flags: cmdenv.Flags(cmdenv.SelectFlags(), []cli.Flag{
			cmdenv.Opt.Where.Define("keep only the selected hosts that this inventory `SQL` query returns"),
			remoterun.Opt.Concurrency.Define("reboot at most `N` or N% of the hosts at a time (default " + run.RebootConcurrency + ")"),
			remoterun.Opt.MaxErrors.Define("start no more hosts once more than `N` or N% have failed (default " + run.RebootMaxErrors + ")"),
		}, remoterun.RolloutFlags(), []cli.Flag{
			patchflags.Opt.Before.Define("run the script `FILE` on each host before its reboot, to take it out of service"),
			patchflags.Opt.After.Define("run the script `FILE` on each host afterward, to return it to service"),
			patchflags.HealthFlag(),
			cmdenv.Opt.Timeout.Define("give each host at least `DURATION` to reboot and return (default 30m)"),
			remoterun.Opt.DeliverWithin.Define("skip hosts that are not reached within `DURATION`; also how long a single host waits for its cluster (default 60s)"),
			opt.Comment.Define("`TEXT` to store with the command"),
			remoterun.Opt.Notify.Define("report the result to the notification `NAME`, even if you detach; repeatable"),
			remoterun.Opt.Detach.Define("print the command ID and do not wait for the hosts"),
			cmdenv.Opt.DryRun.Define("list the target hosts without rebooting them"),
			cmdenv.Opt.Yes.Define("do not ask for confirmation", "y"),
		}, cmdenv.OutputFlag(), cmdenv.ClientFlags()),
	}, cmdenv.AnyArgs, reboot)
}

func reboot(env *cmdenv.Env, c *cli.Context) error {
	if err := errors.Join(cmdenv.CheckForm(c), remoterun.CheckCanary(env, c)); err != nil {
		return err
	}
	for _, set := range c.Args().Slice() {
		if err := c.Set(cmdenv.Opt.Node.Name, set); err != nil {
			return err
		}
	}
	selector, err := cmdenv.ReadSelection(c)
	if err != nil {
		return err
	}
	command, err := rebootToSend(c)
	if err != nil {
		return err
	}

	// --timeout applies to the hosts, not to each request.
	api, err := env.ConnectWith(c, func(_ identity.Credential, o *client.Options) { o.Timeout = 0 })
	if err != nil {
		return err
	}
	defer api.Close()

	selector.For = command.Permission()
	hosts, err := hostsToReboot(env, c, api, selector)
	if err != nil {
		return err
	}
	notes, err := command.BindReboot(c.Context, api, hosts)
	env.Notes(notes)
	if err != nil {
		return err
	}

	noteOwnReboot(env, c, hosts.Nodes)
	return remoterun.Launch(env, c, api, command)
}

func rebootToSend(c *cli.Context) (*run.Command, error) {
	options, err := runOptions(c)
	if err != nil {
		return nil, err
	}
	timeout, err := run.ParseTimeout(cmdenv.Opt.Timeout.Get(c))
	if err != nil {
		return nil, err
	}

	before, beforeErr := patchflags.ReadHook(c, patchflags.Opt.Before)
	after, afterErr := patchflags.ReadHook(c, patchflags.Opt.After)
	health, healthErr := patchflags.ReadHook(c, patchflags.Opt.Health)
	if err := errors.Join(beforeErr, afterErr, healthErr); err != nil {
		return nil, err
	}
	return run.RebootWithScripts(timeout, run.RebootScripts{Before: before, After: after, Health: health}, options)
}

func hostsToReboot(env *cmdenv.Env, c *cli.Context, api *client.Client, selector targets.Selector) (*targets.Selection, error) {
	hosts, err := targets.Resolve(c.Context, api, selector)
	if err != nil {
		return nil, err
	}
	env.Notes(hosts.Notes)

	if err := env.Where(c, api, hosts); err != nil {
		return nil, err
	}
	return hosts, env.OnlyOnline(c, api, hosts)
}

// noteOwnReboot warns if the client runs on one of the hosts, and so cannot report the result.
func noteOwnReboot(env *cmdenv.Env, c *cli.Context, hosts []fleet.NodeView) {
	ctx, cancel := context.WithTimeout(c.Context, 2*time.Second)
	defer cancel()
	self, err := env.Local(c).Status(ctx)
	if err != nil {
		return // no agent runs here
	}
	if _, selected := targets.NamesByID(hosts)[self.InstanceId]; !selected {
		return
	}

	env.Notes([]string{self.Name + " is this machine; after its reboot, see the result with: fleet command attach last"})
	if remoterun.Opt.Canary.Get(c) != "" {
		env.Notes([]string{"if this machine is a canary, the other hosts are not rebooted"})
	}
}
