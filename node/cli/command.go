package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

func (e *env) commandCommand() *cli.Command {
	e.offer(recentCommands("commands", nil), "COMMAND")
	e.offer(oneOf(run.Statuses...), "command --status")
	return &cli.Command{
		Name: "command", Aliases: []string{"commands"}, Category: categoryNouns, Usage: "inspect, cancel and rerun commands",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list commands, newest first",
				Description: `Lists commands. --since and --until take a duration (90s, 2h, 7d) or a time:
yesterday, monday 9:30, 14:00, 2026-07-07, 2026-07-07T09:30Z (default zone: local).

Examples:
  fleet command ls
  fleet command ls --limit 200 --status Failed --since 24h
  fleet command ls --since yesterday --until yesterday
  fleet command ls --node web1 --operator ci` + requestExits,
				Flags: flags(outputFlag(), []cli.Flag{
					&cli.IntFlag{Name: "limit", Value: 20, Usage: "list at most `N` commands (default 20)"},
					&cli.StringFlag{Name: "status",
						Usage: "only commands with this `STATUS`: " + strings.Join(run.Statuses, ", ")},
					&cli.StringFlag{Name: "node", Usage: "only commands that target `NODE`, a name or an ID"},
					&cli.StringFlag{Name: "operator", Usage: "only commands sent by the operator `NAME`"},
					&cli.StringFlag{Name: "since", Usage: "only commands sent after `WHEN`, a duration or a time"},
					&cli.StringFlag{Name: "until", Usage: "only commands sent before `WHEN`, a duration or a time; a date includes that day"},
					&cli.StringFlag{Name: "document", Usage: "only commands that ran the document `NAME`"},
				}, staleFlag(), clientFlags(), timeoutFlag()),
			}, 0, 0, e.commandLs),
			leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "COMMAND", Usage: "show a command, its status on each host and how to fix failures",
				Description: commandIs + `

Examples:
  fleet command show 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b
  fleet command show last --node 'web[01-03]'` + requestExits,
				Flags: flags(outputFlag(), []cli.Flag{
					&cli.StringSliceFlag{Name: "node", Aliases: []string{"w"}, Usage: "show only the hosts in `SET`"},
				}, staleFlag(), clientFlags(), timeoutFlag()),
			}, 1, 1, e.commandShow),
			leaf(&cli.Command{
				Name: "attach", ArgsUsage: "COMMAND", Usage: "wait for a command and show its results",
				Description: `Shows the results so far and waits for the rest. Ctrl-C works as in "fleet run".

` + commandIs + `

Examples:
  fleet command attach 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b
  fleet command attach last

Exit codes: 0 success, 1 request failed or wait interrupted, 2 some hosts failed,
3 no quorum, 4 permission denied, 5 output incomplete, 64 usage error`,
				Flags: flags(answerFlags(), outputFlag(), clientFlags(), waitFlag()),
			}, 1, 1, e.commandOutput),
			leaf(&cli.Command{
				Name: "output", ArgsUsage: "COMMAND [NODE...]", Usage: "show the output of a command",
				Description: `Shows the results of all hosts, like "fleet run", and waits for missing ones until
--timeout.

With one NODE, writes that host's stored stdout or stderr and reports any truncation.
With --raw, redirected output is written byte for byte. With several hosts or a node
set, each line is prefixed with the host name.

` + commandIs + `

Examples:
  fleet command output 6d5f
  fleet command output 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b web1 --raw > web1.out
  fleet command output 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b 'web[01-20]' --stderr

Exit codes: 0 success, 1 request failed, 2 some hosts failed, 3 no quorum,
4 permission denied, 5 output incomplete, 64 usage error`,
				Flags: flags(outputFlag(), []cli.Flag{
					&cli.BoolFlag{Name: "stderr", Usage: "show stderr instead of stdout; requires a NODE"},
					&cli.StringFlag{Name: "step", Usage: "show the step `NAME` of a multi-step document; requires a NODE"},
				}, answerFlags(), clientFlags(), waitFlag()),
			}, 1, -1, e.commandOutput),
			e.grepCommand(), e.exportCommand(), e.commandCancelCommand(), e.rerunCommand(),
		},
	}
}

// waitFlag bounds commands that wait for hosts.
func waitFlag() []cli.Flag {
	return []cli.Flag{&cli.StringFlag{Name: "timeout", Usage: "stop waiting and reading after `DURATION`, such as 30s (default: never)"}}
}

// commandFilters makes SSM's filters of the flags of command ls.
func (e *env) commandFilters(c *cli.Context) ([]ssm.CommandFilter, error) {
	return run.Filter{
		Status: c.String("status"), Operator: c.String("operator"), Document: c.String("document"), Since: c.String("since"), Until: c.String("until"),
	}.Parse(e.now())
}

func (e *env) commandLs(c *cli.Context) error {
	limit := c.Int("limit")
	if limit < 1 || limit > 10000 {
		return usagef("invalid --limit %d: expected 1 to 10000", limit)
	}
	filters, err := e.commandFilters(c)
	if err != nil {
		return err
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	all, err := run.History(c.Context, api, filters, c.String("node"), limit)
	if err != nil {
		return err
	}
	ids := operator.Map(all.Commands, func(cmd ssm.Command) string { return cmd.CommandId })
	t := newTable("COMMAND", "REQUESTED", "BY", "STATUS", "DONE", "ERRORS", "WHAT", "COMMENT")
	for _, cmd := range all.Commands {
		t.add(cmd.CommandId, date(fleet.Instant(cmd.RequestedDateTime)), cmd.Operator, statusText(cmd.Status, cmd.StatusDetails),
			fmt.Sprintf("%d/%d", cmd.CompletedCount, cmd.TargetCount), strconv.Itoa(cmd.ErrorCount), cut(run.Summary(cmd), 60), cmd.Comment)
	}
	return e.print(c, result{value: all, names: ids, table: t.write})
}

// statusText is the details, which say more, except where they say the same.
func statusText(status, details string) string { return cmp.Or(details, status) }

func cut(s string, n int) string {
	r := []rune(s)
	if len(r) <= n {
		return s
	}
	return string(r[:n-3]) + "..."
}

func (e *env) commandShow(c *cli.Context) error {
	if err := run.CheckID(c.Args().First()); err != nil {
		return err
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	id, err := run.Find(c.Context, api, c.Args().First(), run.Commands)
	if err != nil {
		return err
	}
	d, err := run.Describe(c.Context, api, id)
	if err != nil {
		return err
	}
	if sets := c.StringSlice("node"); len(sets) > 0 {
		nodes, err := nodesOf(c, api, sets)
		if err != nil {
			return err
		}
		if d.Keep(nodes); len(d.CommandInvocations) == 0 {
			fmt.Fprintf(e.err, "the command was not sent to %s\n", escapeCell(strings.Join(sets, ",")))
		}
	}
	return e.print(c, result{value: d, names: []string{d.Command.CommandId}, table: func(w io.Writer) { e.commandText(w, d) }})
}

func (e *env) commandText(w io.Writer, d *run.Detail) {
	cmd := d.Command
	properties(w, "command", cmd.CommandId, "document", cmd.DocumentName+" "+cmd.DocumentVersion, "what", run.Summary(cmd), "comment", cmd.Comment,
		"requested", date(fleet.Instant(cmd.RequestedDateTime)), "by", cmd.Operator, "as user", cmd.RunAs, "status", statusText(cmd.Status, cmd.StatusDetails),
		"cancelled by", strings.Join(cmd.CancelledBy, " "), "targets", fmt.Sprintf("%d, %d done, %d with errors, %d not heard of in time", cmd.TargetCount, cmd.CompletedCount,
			cmd.ErrorCount, cmd.DeliveryTimedOutCount),
		"pace", paceText(cmd.MaxConcurrency, cmd.MaxErrors, cmd.TargetCount),
		"expires", date(fleet.Instant(cmd.ExpiresAfter)))
	fmt.Fprintln(w)
	slices.SortFunc(d.CommandInvocations, func(a, b ssm.CommandInvocation) int {
		return nodeset.Compare(a.InstanceName, b.InstanceName)
	})
	t := newTable("NAME", "ID", "STATUS", "WHY")
	for _, i := range d.CommandInvocations {
		t.add(i.InstanceName, i.InstanceId, statusText(i.Status, i.StatusDetails), i.TraceOutput)
	}
	t.write(w)
	switch {
	case cmd.CompletedCount < cmd.TargetCount:
		fmt.Fprintf(e.err, "wait for the remaining hosts: fleet command attach %s\n", cmd.CommandId)
	case cmd.CompletedCount > 0:
		fmt.Fprintf(e.err, "output: fleet command output %s\n", cmd.CommandId)
	}
	e.writeFailures(e.err, d.Answers())
}

func (e *env) commandOutput(c *cli.Context) error {
	if err := checkAnswerFlags(c); err != nil {
		return err
	}
	if err := run.CheckID(c.Args().First()); err != nil {
		return err
	}
	names := c.Args().Tail()
	switch {
	case len(names) == 0 && (c.Bool("stderr") || c.String("step") != ""):
		return usagef("--stderr and --step require a NODE")
	case len(names) > 0 && c.String("output") != formTable:
		return usagef("--output cannot be used with a NODE, whose output is written unformatted")
	case len(names) > 0 && (c.Bool("diff") || c.Bool("no-fold")):
		return usagef("--diff and --no-fold cannot be used with a NODE")
	}
	api, id, end, err := e.reachCommand(c)
	if err != nil {
		return err
	}
	defer end()
	switch {
	case len(names) == 0:
		return e.follow(c, api, newAnswers(id))
	case len(names) > 1 || nodeset.IsExpression(names[0]):
		return e.outputOfMany(c, api, id, names)
	}
	w := e.out
	if !c.Bool("raw") || e.outTTY {
		w = &escapeWriter{w: e.out}
	}
	n, err := targets.One(c.Context, api, names[0], true)
	if err == nil {
		err = e.writeOutput(c, api, id, n, w)
	}
	if targets.IsMissing(err) {
		if gone := run.RemovedTarget(c.Context, api, id, names[0], n); gone != nil {
			return e.writeOutput(c, api, id, gone, w)
		}
	}
	return err
}

// outputOfMany writes one stream of several hosts, each line after the host's
// name. Those that have none, as they were not among the targets, are named at
// the end.
func (e *env) outputOfMany(c *cli.Context, api *client.Client, id fleet.CommandID, sets []string) error {
	nodes, err := expandSets(c, api, sets)
	if err != nil {
		return err
	}
	var outcome error
	for i := range nodes {
		mark := ": "
		if c.Bool("stderr") {
			mark = "! "
		}
		err := e.writeOutput(c, api, id, &nodes[i], newLineWriter(e.out, escapeCell(nodes[i].Name)+mark, !c.Bool("raw") || e.outTTY))
		switch kind := fleet.KindOf(err); {
		case kind == fleet.NotFound || kind == fleet.Unavailable && c.Context.Err() == nil:
			fmt.Fprintf(e.err, "%s: %s\n", escapeCell(nodes[i].Name), escapeCell(err.Error()))
			outcome = exitError(ExitSome)
		case errors.Is(err, exitError(ExitPart)):
			outcome = cmp.Or(outcome, err)
		case err != nil:
			return err
		}
	}
	return outcome
}

// writeOutput writes all that was kept of one stream of one host.
func (e *env) writeOutput(c *cli.Context, api *client.Client, id fleet.CommandID, n *fleet.NodeView, w io.Writer) error {
	req := fleet.GetCommandOutputRequest{CommandId: id, InstanceId: n.InstanceId, StepName: c.String("step")}
	if c.Bool("stderr") {
		req.Stream = fleet.StreamStderr
	}
	kept, total, err := run.Copy(c.Context, api, req, w)
	if err != nil {
		return err
	}
	if w, ok := w.(interface{ flush() error }); ok {
		if err := w.flush(); err != nil {
			return err
		}
	}
	if kept < total {
		fmt.Fprintf(e.err, "%s: output truncated: stored %s of %s\n", escapeCell(n.Name), size(kept), size(total))
		return exitError(ExitPart)
	}
	return nil
}

// commandIs explains the argument COMMAND.
const commandIs = `COMMAND is an ID, a prefix of one (four or more characters), or "last" for your own
most recent command.`

// reachCommand connects, within --timeout, and finds the command that the first
// argument means; end closes the connection.
func (e *env) reachCommand(c *cli.Context) (api *client.Client, id fleet.CommandID, end func(), err error) {
	if api, end, err = e.connectWithin(c); err != nil {
		return nil, "", nil, err
	}
	if id, err = run.Find(c.Context, api, c.Args().First(), run.Commands); err != nil {
		end()
		return nil, "", nil, err
	}
	return api, id, end, nil
}

// recentCommands completes command IDs.
func recentCommands(key string, filters []ssm.CommandFilter) completeFunc {
	return source{key: key, valid: parses(fleet.ParseCommandID), ask: func(ctx context.Context, api *client.Client) (all []string, _ error) {
		var r ssm.ListCommandsResult
		err := ops.ListCommands.Call(ctx, api, ssm.ListCommandsRequest{MaxResults: 50, Filters: filters}, &r)
		for _, v := range r.Commands {
			all = append(all, described(v.CommandId, v.Status+" "+run.Summary(v)))
		}
		return all, err
	}}.complete
}
