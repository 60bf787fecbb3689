package commandcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/spec/nodeset"
	"fleet/node/ssm"
)

func commandCancelCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name:      "cancel",
		ArgsUsage: "COMMAND",
		Usage:     "cancel a command on all or some hosts",
		Description: `Cancels a command. Running processes get SIGTERM, then SIGKILL a few seconds later,
and their output is kept. Hosts that have not started never will. Cancelling twice or
too late is not an error. Patching stops after the running package transaction.

Waits for each host to confirm. An unreachable host stays "Cancelling" until the
delivery timeout. Ctrl-C and --timeout only stop the wait.

` + commandArgHelp + `

Examples:
  fleet command cancel last
  fleet command cancel 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b --node web[01-03]
  fleet command cancel 6d5f --detach

Exit codes: 0 finished on all hosts, 1 request failed,
2 some hosts have not confirmed, 3 no quorum, 4 permission denied, 64 usage error`,
		Flags: cmdenv.Flags(cmdenv.OutputFlag(), []cli.Flag{
			cmdenv.Opt.Node.Define("cancel only on the hosts in `SET`: names, IDs, web[01-20], web*; comma-separated or repeated (default: all)", "w"),
			remoterun.Opt.Detach.Define("do not wait for the hosts to confirm"),
		}, cmdenv.ClientFlags(), cmdenv.WaitFlag()),
	}, cmdenv.OneArg, commandCancel)
}

// commandCancel requests a cancellation, waits for the hosts to confirm it, and prints their states.
//
// A signal or --timeout stops only the wait: the cancellation still takes effect, and the states are
// still printed. The two have different exit codes, so this function must be able to tell them apart.
func commandCancel(env *cmdenv.Env, c *cli.Context) error {
	if err := run.CheckID(c.Args().First()); err != nil {
		return err
	}
	for _, set := range cmdenv.Opt.Node.Get(c) {
		if strings.Trim(set, ", ") == "" {
			return cmdenv.Usagef("--node is empty") // an empty value must not select all hosts
		}
	}

	// Keep the context that only a signal cancels, because resolveCommand replaces c.Context with
	// one that also ends at --timeout.
	untilSignal := c.Context
	api, id, end, err := resolveCommand(env, c)
	if err != nil {
		return err
	}
	defer end()

	// Without --node, both lists are empty, which selects all hosts of the command.
	named, err := cmdenv.ResolveNodes(c, api, cmdenv.Opt.Node.Get(c))
	if err != nil {
		return err
	}
	nodes := operator.Map(named, func(n fleet.NodeView) fleet.NodeID { return n.InstanceId })

	// This only chooses a message, so a failed read must not prevent the cancellation.
	before, err := run.Get(c.Context, api, id)
	hadFinished := err == nil && before.CompletedCount == before.TargetCount

	if err := run.Cancel(c.Context, api, id, nodes); err != nil {
		return err
	}
	if !remoterun.Opt.Detach.Get(c) {
		err := remoterun.AwaitCancelled(c.Context, env, api, id, nodes)
		stoppedWaiting := c.Context.Err() != nil
		if err != nil && !stoppedWaiting {
			return err
		}
	}

	// Report the results so far, even if the wait was interrupted.
	c.Context = context.WithoutCancel(untilSignal)
	results, err := printStates(env, c, api, id, named)
	if err != nil {
		return err
	}

	unconfirmed, cancelled := countCancellations(results)
	if unconfirmed == 0 {
		// If the command had already finished, any cancelled hosts are from an earlier request.
		if hadFinished || cancelled == 0 {
			reportNothingCancelled(env, c, api, id)
		}
		return nil
	}

	env.Tellf("cancellation requested; %s not confirmed yet: fleet command show %s\n", hostsHave(unconfirmed), id)
	interrupted := errors.Is(untilSignal.Err(), context.Canceled) // by a signal, and not by --timeout
	switch {
	case interrupted:
		return cmdenv.ExitError(cmdenv.ExitFailed)
	case remoterun.Opt.Detach.Get(c):
		return nil
	}
	return cmdenv.ExitError(cmdenv.ExitSome)
}

// countCancellations counts the hosts that have no final status yet, and those that were cancelled.
func countCancellations(results []ssm.CommandInvocation) (unconfirmed, cancelled int) {
	for _, result := range results {
		if !run.IsFinal(result.Status) {
			unconfirmed++
		}
		if result.Status == "Cancelled" {
			cancelled++
		}
	}
	return unconfirmed, cancelled
}

// printStates prints and returns a command's results on some hosts, or on all if hosts is empty.
func printStates(env *cmdenv.Env, c *cli.Context, api *client.Client, id fleet.CommandID,
	hosts []fleet.NodeView) ([]ssm.CommandInvocation, error) {
	d, err := run.Describe(c.Context, api, id)
	if err != nil {
		return nil, err
	}
	if len(hosts) > 0 {
		d.Keep(hosts)
	}

	table := func(w io.Writer) { writeStates(w, d) }
	if err := env.Print(c, cmdenv.Result{Value: d, Names: []string{string(id)}, Table: table}); err != nil {
		return nil, err
	}
	return d.CommandInvocations, nil
}

func hostsHave(hosts int) string {
	if hosts == 1 {
		return "1 host has"
	}
	return fmt.Sprintf("%d hosts have", hosts)
}

// writeStates writes a command's results, grouping hosts by status and reason.
func writeStates(w io.Writer, d *run.Detail) {
	type outcome struct{ state, why string }
	hosts := map[outcome][]string{}
	for _, result := range d.CommandInvocations {
		group := outcome{state: display.StatusText(result.Status, result.StatusDetails), why: result.TraceOutput}
		hosts[group] = append(hosts[group], cmdenv.FirstOf(result.InstanceName, result.InstanceId))
	}

	outcomes := slices.SortedFunc(maps.Keys(hosts), func(a, b outcome) int {
		return cmp.Or(
			cmp.Compare(len(hosts[b]), len(hosts[a])), // the largest group first
			strings.Compare(a.state, b.state),
			strings.Compare(a.why, b.why),
		)
	})

	t := display.NewTable("STATUS", "HOSTS", "NAMES", "WHY")
	for _, group := range outcomes {
		names := hosts[group]
		t.Add(group.state, strconv.Itoa(len(names)), nodeset.Fold(names), fleet.PlainReason(group.why))
	}
	t.Write(w)
}
