package statecmd

import (
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/operator"
	"fleet/node/spec/association"
)

// An association is a desired state that hosts apply on their own schedule. Each change is stored as
// a new version, which the voters roll out: first on the canaries, then on the other hosts. Hosts keep
// the active version until that rollout passes, so the newest version is not always the active one.

const (
	rolloutExits = `

Exit codes: 0 success, 1 the rollout was cancelled or could not start, or the wait was
interrupted, 2 hosts failed, were offline or were not started, 3 no quorum,
4 permission denied, 64 usage error`

	strictExits = `

Exit codes: 0 success, 1 request failed, 2 --strict found a problem, 3 no quorum,
4 permission denied, 64 usage error`
)

// StateCommand returns "fleet state".
func StateCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.OneOf(operator.Map(association.Severities, strings.ToLower)...), "SEVERITY")
	changeFlags := func() []cli.Flag { return cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()) }
	strict := func() cli.Flag {
		return opt.Strict.Define("exit with code 2 if a host is failed, drifted or unknown, or a rollout failed or cannot start")
	}

	return &cli.Command{
		Name: "state", Aliases: []string{"association", "associations"}, Category: cmdenv.CategoryNouns, Usage: "keep hosts in a desired state with associations",
		Subcommands: []*cli.Command{
			cmdenv.Interruptible(statePutCommand(env)),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list associations and how many hosts are in sync",
				Description: `Each host counts once, by its last run:

  in sync    the run succeeded and changed nothing
  corrected  the run succeeded and changed something
  drifted    the run only checked, and found something to change
  failed     the run failed
  unknown    the host has no current result; "fleet state show" gives the reason

Examples:
  fleet state ls
  fleet state ls --host web1
  fleet state ls --strict -o json` + strictExits,
				Flags: append(cmdenv.ReadFlags(), opt.Host.Define("list the associations of `HOST`, with its status for each"), strict()),
			}, cmdenv.NoArgs, cmdenv.Connected(stateLs)),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME", Usage: "show an association and the status of its hosts",
				Description: `Hosts are grouped by status, reason and changes. A host that needed three corrections
in seven days is listed under recurring drift.

Examples:
  fleet state show no-telnet
  fleet state show no-telnet --content > no-telnet.yaml` + strictExits,
				Flags: append(cmdenv.ReadFlags(), defverbs.Opt.Content.Define(`print the association as a file for "fleet state put"`), strict()),
			}, cmdenv.OneArg, defverbs.ForNames(stateShow)),
			env.Leaf(&cli.Command{
				Name: "run", ArgsUsage: "NAME", Usage: "roll out an association now and wait for the result",
				Description: `Applies the newest version on the canaries, then on the other online hosts. If a rollout
is already running, waits for that one. The voters drive the rollout, so it continues if
you press Ctrl-C. To stop it, pause the association.

--release runs nothing. Use it after you have dealt with a host that a failed change
left drained, so that it no longer counts as failed or holds its cluster back.

Examples:
  fleet state run no-telnet
  fleet state run app --release app5` + rolloutExits,
				Flags: cmdenv.Flags(followFlags(), []cli.Flag{opt.Release.Define("only forget that the hosts `SET` are drained")}, cmdenv.OutputFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OneArg, defverbs.ForNames(stateRun)),
			env.Leaf(&cli.Command{
				Name: "history", ArgsUsage: "[NAME [HOST]]", Usage: "list rollouts, or the recent runs on one host",
				Description: `Without a HOST, lists the rollouts of one association or of all, newest first.

Scheduled runs are recorded only on each host. With a HOST, which must be online, lists
its recent runs, the time of its next run, and the output of its last run.

Examples:
  fleet state history no-telnet
  fleet state history no-telnet web1` + cmdenv.RequestExits,
				Flags: append(cmdenv.ReadFlags(), opt.Limit.Default(20).Define("list at most `N` rollouts or runs; 0 lists all (default 20)")),
			}, cmdenv.ArgsBetween(0, 2), cmdenv.Connected(stateHistory)),
			env.Leaf(&cli.Command{
				Name: "pause", ArgsUsage: "NAME...", Usage: "stop applying associations",
				Description: `Hosts stop applying the association, and a rollout in progress is stopped. Offline hosts
continue until they reconnect. The association stays paused if you put it again.

Example:
  fleet state pause no-telnet` + cmdenv.RequestExits, Flags: changeFlags(),
			}, cmdenv.MinArgs(1), defverbs.ForNames(statePause)),
			env.Leaf(&cli.Command{
				Name: "resume", ArgsUsage: "NAME...", Usage: "resume paused associations",
				Description: `Changes that were made during the pause are rolled out now.

Example:
  fleet state resume no-telnet` + cmdenv.RequestExits, Flags: changeFlags(),
			}, cmdenv.MinArgs(1), defverbs.ForNames(stateResume)),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete associations",
				Description: `Hosts stop applying the association, but keep what it has applied. Offline hosts continue
until they reconnect. To undo its effect, first put it with the opposite state.

Example:
  fleet state rm no-telnet` + cmdenv.RequestExits, Flags: changeFlags(),
			}, cmdenv.MinArgs(1), defverbs.ForNames(stateRm)),
		},
	}
}
