package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/ssm"
)

func (e *env) commandCommand() *cli.Command {
	return &cli.Command{
		Name: "command", Aliases: []string{"commands"}, Category: categoryNouns, Usage: "commands that ran or are running",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list commands, newest first",
				Description: `--since and --until take how long ago (90s, 2h, 7d) or a time: yesterday, monday 9:30,
14:00, 2026-07-07, 2026-07-07T09:30Z; without a zone in that of this machine.

Examples:
  fleet command ls
  fleet command ls --limit 200 --status Failed --since 24h
  fleet command ls --since yesterday --until yesterday
  fleet command ls --node web1 --operator ci

Exit codes: 0 done, 1 the request failed, 3 no quorum, 4 not allowed, 64 usage`,
				Flags: flags(outputFlag(), []cli.Flag{
					&cli.IntFlag{Name: "limit", Value: 20, Usage: "at most `N` commands (default 20)"},
					&cli.StringFlag{Name: "status",
						Usage: "only commands that are `STATUS`: " + strings.Join(commandStates, ", ")},
					&cli.StringFlag{Name: "node", Usage: "only commands that `NODE`, a name or an ID, is a target of"},
					&cli.StringFlag{Name: "operator", Usage: "only commands that the operator `NAME` sent"},
					&cli.StringFlag{Name: "since", Usage: "only commands sent after `WHEN`, a duration or a time"},
					&cli.StringFlag{Name: "until", Usage: "only commands sent before `WHEN`, a duration or a time; of a day, before its end"},
					&cli.StringFlag{Name: "document", Usage: "only commands that ran the document `NAME`"},
				}, staleFlag(), clientFlags(), timeoutFlag()),
			}, 0, 0, e.commandLs),
			leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "COMMAND", Usage: "show one command, the state of each host and what to do",
				Description: commandIs + `

Examples:
  fleet command show 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b
  fleet command show last --node 'web[01-03]'

Exit codes: 0 done, 1 the request failed, 3 no quorum, 4 not allowed, 64 usage`,
				Flags: flags(outputFlag(), []cli.Flag{
					&cli.StringSliceFlag{Name: "node", Aliases: []string{"w"}, Usage: "only the hosts `SET` of it"},
				}, staleFlag(), clientFlags(), timeoutFlag()),
			}, 1, 1, e.commandShow),
			leaf(&cli.Command{
				Name: "attach", ArgsUsage: "COMMAND", Usage: "wait for a command and show its answers, as run does",
				Description: `It goes on where the command is now: what has come is shown, for the rest it
waits. Ctrl-C asks, as in run.

` + commandIs + `

Examples:
  fleet command attach 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b
  fleet command attach last

Exit codes: 0 all succeeded, 1 the request failed or the waiting ended,
2 some hosts did not succeed, 3 no quorum, 4 not allowed, 5 output is missing, 64 usage`,
				Flags: flags(answerFlags(), outputFlag(), clientFlags(), waitFlag()),
			}, 1, 1, e.commandOutput),
			leaf(&cli.Command{
				Name: "output", ArgsUsage: "COMMAND [NODE...]", Usage: "show what the hosts wrote",
				Description: `Without a NODE it shows the answers of all hosts as "fleet run" does, and waits
for those that are missing; --timeout bounds the waiting. With one NODE it writes
all that was kept of one stream of that host, byte for byte when the standard
output is not a terminal and --raw is given, and says if that is not all that
was written. With several, or a node set, each line comes after the name of its
host.

` + commandIs + `

Examples:
  fleet command output 6d5f
  fleet command output 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b web1 --raw > web1.out
  fleet command output 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b 'web[01-20]' --stderr

Exit codes: 0 done, 1 the request failed, 2 some hosts did not succeed,
3 no quorum, 4 not allowed, 64 usage`,
				Flags: flags(outputFlag(), []cli.Flag{
					&cli.BoolFlag{Name: "stderr", Usage: "the error stream instead of the output; needs a NODE"},
					&cli.StringFlag{Name: "step", Usage: "`NAME` of the step, of a document with several; needs a NODE"},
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

// commandStates are the words of --status.
var commandStates = []string{"Pending", "InProgress", "Success", "Failed", "TimedOut", "Cancelling", "Cancelled"}

// commandFilters makes SSM's filters of the flags of command ls.
func (e *env) commandFilters(c *cli.Context) ([]ssm.CommandFilter, error) {
	var all []ssm.CommandFilter
	add := func(key, value string) {
		if value != "" {
			all = append(all, ssm.CommandFilter{Key: key, Value: value})
		}
	}
	s := c.String("status")
	if s == "Incomplete" || s == "NoInstancesInTag" {
		return nil, usagef("--status %s is a way in which commands are Failed", s).WithHint("--status Failed")
	}
	if s != "" && !slices.Contains(commandStates, s) {
		return nil, unknownValue("--status", s, commandStates...)
	}
	for _, f := range []struct{ flag, key string }{{"since", "InvokedAfter"}, {"until", "InvokedBefore"}} {
		if text := c.String(f.flag); text != "" {
			at, err := parseWhen(f.flag, text, e.now(), f.flag == "until")
			if err != nil {
				return nil, err
			}
			add(f.key, at.UTC().Format("2006-01-02T15:04:05Z"))
		}
	}
	add("Status", s)
	add("Operator", c.String("operator"))
	add("DocumentName", c.String("document"))
	return all, nil
}

func (e *env) commandLs(c *cli.Context) error {
	limit := c.Int("limit")
	if limit < 1 || limit > 10000 {
		return usagef("--limit %d is not between 1 and 10000", limit)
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
	req := ssm.ListCommandsRequest{Filters: filters}
	if name := c.String("node"); name != "" {
		n, err := targets.One(c.Context, api, name, true)
		if fleet.KindOf(err) == fleet.NotFound { // what ran there stays known
			n, err = removedNode(c, api, name, err)
		}
		if err != nil {
			return err
		}
		req.InstanceId = string(n.InstanceId)
	}
	all, err := run.Newest(c.Context, api, req, limit)
	if err != nil {
		return err
	}
	var ids []string
	for _, cmd := range all.Commands {
		ids = append(ids, cmd.CommandId)
	}
	return e.print(c, result{value: all, names: ids, table: func(w io.Writer) {
		t := newTable("COMMAND", "REQUESTED", "BY", "STATUS", "DONE", "ERRORS", "WHAT", "COMMENT")
		for _, cmd := range all.Commands {
			t.add(cmd.CommandId, date(fleet.Instant(cmd.RequestedDateTime)), cmd.Operator, statusText(cmd.Status, cmd.StatusDetails),
				fmt.Sprintf("%d/%d", cmd.CompletedCount, cmd.TargetCount), strconv.Itoa(cmd.ErrorCount), cut(run.Summary(cmd), 60), cmd.Comment)
		}
		t.write(w)
	}})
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
		fmt.Fprintf(e.err, "wait for the rest: fleet command attach %s\n", cmd.CommandId)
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
		return usagef("--stderr and --step need a NODE")
	case len(names) > 0 && c.String("output") != formTable:
		return usagef("--output goes with the answers of all hosts: with a NODE the bytes of one stream are written as they are")
	case len(names) > 0 && (c.Bool("diff") || c.Bool("no-fold")):
		return usagef("--diff and --no-fold go with the answers of all hosts")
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
	if fleet.KindOf(err) == fleet.NotFound {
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
	failed := false
	for i := range nodes {
		mark := ": "
		if c.Bool("stderr") {
			mark = "! "
		}
		err := e.writeOutput(c, api, id, &nodes[i], newLineWriter(e.out, escapeCell(nodes[i].Name)+mark, !c.Bool("raw") || e.outTTY))
		switch kind := fleet.KindOf(err); {
		case kind == fleet.NotFound || kind == fleet.Unavailable && c.Context.Err() == nil:
			fmt.Fprintf(e.err, "%s: %s\n", escapeCell(nodes[i].Name), escapeCell(err.Error()))
			failed = true
		case err != nil:
			return err
		}
	}
	if failed {
		return exitError(ExitSome)
	}
	return nil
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
		fmt.Fprintf(e.err, "%s: kept %s of %s\n", escapeCell(n.Name), size(kept), size(total))
	}
	return nil
}

// commandIs explains the argument COMMAND.
const commandIs = `COMMAND is an ID, the first characters of one (four or more), or "last", which is
the newest of your own.`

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
