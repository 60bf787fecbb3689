package commandcmd

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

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

// CommandCommand returns "fleet command".
func CommandCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(remoterun.RecentCommands("commands", nil), "COMMAND")
	env.Offer(cmdenv.OneOf(run.Statuses...), "command --status")

	return &cli.Command{
		Name:     "command",
		Aliases:  []string{"commands"},
		Category: cmdenv.CategoryNouns,
		Usage:    "inspect, cancel and rerun commands",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name:    "ls",
				Aliases: []string{"list"},
				Usage:   "list commands, newest first",
				Description: `Lists commands. --since and --until take a duration (90s, 2h, 7d) or a time:
yesterday, monday 9:30, 14:00, 2026-07-07, 2026-07-07T09:30Z (default zone: local).

The table omits sessions and internal file transfers unless you pass --all or
--document.

Examples:
  fleet command ls
  fleet command ls --limit 200 --status Failed --since 24h
  fleet command ls --since yesterday --until yesterday
  fleet command ls --node web1 --operator ci` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), []cli.Flag{
					opt.Limit.Default(20).Define("list at most `N` commands (default 20)"),
					cmdenv.Opt.All.Define("include sessions and internal file transfers in the table", "a"),
					opt.Status.Define("only commands with this `STATUS`: " + strings.Join(run.Statuses, ", ")),
					opt.NodeString.Define("only commands that target `NODE`, a name or an ID"),
					opt.Operator.Define("only commands sent by the operator, person or lease `NAME`, or by their leases and runs"),
					opt.Since.Define("only commands sent after `WHEN`, a duration or a time"),
					cmdenv.Opt.Until.Define("only commands sent before `WHEN`, a duration or a time; a date includes that day"),
					remoterun.Opt.Document.Define("only commands that ran the document `NAME`"),
				}, cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.NoArgs, commandLs),
			env.Leaf(&cli.Command{
				Name:      "show",
				Aliases:   []string{"get"},
				ArgsUsage: "COMMAND",
				Usage:     "show a command, its status on each host and how to fix failures",
				Description: commandArgHelp + `

Examples:
  fleet command show 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b
  fleet command show last --node 'web[01-03]'` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), []cli.Flag{
					cmdenv.Opt.Node.Define("show only the hosts in `SET`", "w"),
				}, cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.OneArg, commandShow),
			env.Leaf(&cli.Command{
				Name:      "attach",
				ArgsUsage: "COMMAND",
				Usage:     "wait for a command and show its results",
				Description: `Shows the results so far and waits for the rest. Ctrl-C works as in "fleet run".

` + commandArgHelp + `

Examples:
  fleet command attach 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b
  fleet command attach last

Exit codes: 0 success, 1 request failed or wait interrupted, 2 some hosts failed,
3 no quorum, 4 permission denied, 5 output incomplete, 64 usage error`,
				Flags: cmdenv.Flags(remoterun.AnswerFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.WaitFlag()),
			}, cmdenv.OneArg, commandOutput),
			env.Leaf(&cli.Command{
				Name:      "output",
				ArgsUsage: "COMMAND [NODE...]",
				Usage:     "show the output of a command",
				Description: `Shows the results of all hosts, like "fleet run", and waits for missing ones until
--timeout.

With one NODE, writes that host's stdout or stderr, or what a running host has written
so far. A file gets the exact bytes; a pipe needs --raw for anything but text. With
several hosts or a node set, each line is prefixed with the host name.

` + commandArgHelp + `

Examples:
  fleet command output 6d5f
  fleet command output 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b web1 > web1.out
  fleet command output 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b 'web[01-20]' --stderr

Exit codes: 0 success, 1 request failed, 2 some hosts failed, 3 no quorum,
4 permission denied, 5 output incomplete, 64 usage error`,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), []cli.Flag{
					opt.Stderr.Define("show stderr instead of stdout; requires a NODE"),
					opt.Step.Define("show the step `NAME` of a multi-step document; requires a NODE"),
				}, remoterun.AnswerFlags(), cmdenv.ClientFlags(), cmdenv.WaitFlag()),
			}, cmdenv.MinArgs(1), commandOutput),
			inputCommand(env),
			grepCommand(env),
			exportCommand(env),
			commandCancelCommand(env),
			rerunCommand(env),
		},
	}
}

// commandFilters converts the flags of "command ls" to SSM filters.
func commandFilters(c *cli.Context, now time.Time) ([]ssm.CommandFilter, error) {
	filter := run.Filter{
		Status:   opt.Status.Get(c),
		Operator: opt.Operator.Get(c),
		Document: remoterun.Opt.Document.Get(c),
		Since:    opt.Since.Get(c),
		Until:    cmdenv.Opt.Until.Get(c),
	}
	return filter.Parse(now)
}

func commandLs(env *cmdenv.Env, c *cli.Context) error {
	limit := opt.Limit.Get(c)
	if limit < 1 || limit > 10000 {
		return cmdenv.Usagef("invalid --limit %d: expected 1 to 10000", limit)
	}
	if _, err := commandFilters(c, env.Now()); err != nil { // a usage error needs no connection
		return err
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	// An age counts from fleet time, which is known only now.
	filters, err := commandFilters(c, env.FleetNow(api))
	if err != nil {
		return err
	}

	// The other formats have every row.
	asTable := cmdenv.Opt.Output.Get(c) == cmdenv.FormTable
	listing := run.Listing{
		Filters:      filters,
		Host:         opt.NodeString.Get(c),
		Limit:        limit,
		HideInternal: asTable && !cmdenv.Opt.All.Get(c) && remoterun.Opt.Document.Get(c) == "",
	}
	all, hidden, err := listing.Read(c.Context, api)
	if err != nil {
		return err
	}

	ids := operator.Map(all.Commands, func(cmd ssm.Command) string { return cmd.CommandId })
	t := commandTable(all.Commands)
	err = env.Print(c, cmdenv.Result{Value: all, Names: ids, Table: t.Write})
	if hidden > 0 {
		env.Notes([]string{display.Count(hidden, "row") + " of sessions and internal file transfers not shown; use --all to include them"})
	}
	if hidden == run.MaxHidden {
		env.Notes([]string{"older commands were not searched; narrow the list with --until, --operator or --document"})
	}
	return err
}

// commandTable lists commands. It omits the last column, PERSON, if no command has a value for it.
func commandTable(commands []ssm.Command) *display.Table {
	const summaryWidth = 60
	const optionalColumns = 1

	t := display.NewTable("COMMAND", "REQUESTED", "BY", "STATUS", "DONE", "ERRORS", "WHAT", "COMMENT", "PERSON")
	for _, cmd := range commands {
		t.Add(
			cmd.CommandId,
			display.Date(fleet.Instant(cmd.RequestedDateTime)),
			cmd.Operator,
			commandStatusText(cmd),
			fmt.Sprintf("%d/%d", cmd.CompletedCount, cmd.TargetCount),
			strconv.Itoa(cmd.ErrorCount),
			display.Truncate(run.Summary(cmd), summaryWidth),
			cmd.Comment,
			display.PersonCell(cmd.Person, cmd.Operator),
		)
	}
	return t.DropEmpty(optionalColumns)
}

// commandStatusText returns the status of a whole command. SSM's "Success" ignores undeliverable hosts.
func commandStatusText(cmd ssm.Command) string {
	text := display.StatusText(cmd.Status, cmd.StatusDetails)
	if cmd.Status == fleet.Success.Details() {
		text += remoterun.CountIfAny(cmd.UndeliverableCount, "Undeliverable")
	}
	return text
}

func commandShow(env *cmdenv.Env, c *cli.Context) error {
	if err := run.CheckID(c.Args().First()); err != nil {
		return err
	}

	api, err := env.Connect(c)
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

	if sets := cmdenv.Opt.Node.Get(c); len(sets) > 0 {
		nodes, err := cmdenv.ResolveNodes(c, api, sets)
		if err != nil {
			return err
		}
		d.Keep(nodes)
		if len(d.CommandInvocations) == 0 {
			fmt.Fprintf(env.Err, "the command was not sent to %s\n", display.EscapeCell(strings.Join(sets, ",")))
		}
	}

	return env.Print(c, cmdenv.Result{Value: d, Names: []string{d.Command.CommandId}, Table: func(w io.Writer) { writeCommandDetail(env, w, d) }})
}

func writeCommandDetail(env *cmdenv.Env, w io.Writer, d *run.Detail) {
	cmd := d.Command
	display.WriteProperties(w,
		"command", cmd.CommandId,
		"document", cmd.DocumentName+" "+cmd.DocumentVersion,
		"what", run.Summary(cmd),
		"sealed input", fleet.DescribeInput(cmd.Parameters[fleet.InputParameter]),
		"comment", cmd.Comment,
		"requested", display.Date(fleet.Instant(cmd.RequestedDateTime)),
		"by", cmd.Operator,
		"as user", cmd.RunAs,
		"status", commandStatusText(cmd),
		"cancelled by", strings.Join(cmd.CancelledBy, " "),
		"targets", fmt.Sprintf("%d, %d done, %d with errors, %d not delivered in time",
			cmd.TargetCount, cmd.CompletedCount, cmd.ErrorCount, cmd.DeliveryTimedOutCount),
		"pace", remoterun.RateControlText(cmd.MaxConcurrency, cmd.MaxErrors, cmd.TargetCount),
		"expires", display.Date(fleet.Instant(cmd.ExpiresAfter)),
		"person", cmd.Person,
	)
	fmt.Fprintln(w)

	slices.SortFunc(d.CommandInvocations, func(a, b ssm.CommandInvocation) int {
		return nodeset.Compare(a.InstanceName, b.InstanceName)
	})
	var hidden []string // the hosts whose output is hidden
	t := display.NewTable("NAME", "ID", "STATUS", "WHY")
	for _, i := range d.CommandInvocations {
		if i.OutputHidden {
			hidden = append(hidden, i.InstanceName)
		}
		t.Add(i.InstanceName, i.InstanceId, display.StatusText(i.Status, i.StatusDetails), fleet.PlainReason(i.TraceOutput))
	}
	t.Write(w)

	switch {
	case len(hidden) > 0:
		fmt.Fprintf(env.Err, "%s: %s\n", display.EscapeCell(nodeset.Fold(hidden)), fleet.WhyOutputIsHidden)
	case cmd.CompletedCount < cmd.TargetCount:
		fmt.Fprintf(env.Err, "wait for the remaining hosts: fleet command attach %s\n", cmd.CommandId)
	case cmd.CompletedCount > 0:
		fmt.Fprintf(env.Err, "output: fleet command output %s\n", cmd.CommandId)
	}
	remoterun.WriteFailures(env, env.Err, d.Answers())
}

func commandOutput(env *cmdenv.Env, c *cli.Context) error {
	if err := remoterun.CheckAnswerFlags(c); err != nil {
		return err
	}
	if err := run.CheckID(c.Args().First()); err != nil {
		return err
	}

	names := c.Args().Tail()
	switch {
	case len(names) == 0 && (opt.Stderr.Get(c) || opt.Step.Get(c) != ""):
		return cmdenv.Usagef("--stderr and --step require a NODE")
	case len(names) > 0 && cmdenv.Opt.Output.Get(c) != cmdenv.FormTable:
		return cmdenv.Usagef("--output cannot be used with a NODE, whose output is written unformatted")
	case len(names) > 0 && (remoterun.Opt.Diff.Get(c) || remoterun.Opt.NoFold.Get(c)):
		return cmdenv.Usagef("--diff and --no-fold cannot be used with a NODE")
	}

	api, id, end, err := resolveCommand(env, c)
	if err != nil {
		return err
	}
	defer end()

	if len(names) == 0 {
		return remoterun.Attach(env, c, api, id)
	}
	return printStored(env, c, api, id, names)
}

// commandArgHelp explains the argument COMMAND.
const commandArgHelp = `COMMAND is an ID, a prefix of one (four or more characters), or "last" for your own
most recent command.`

// resolveCommand connects within --timeout and resolves the first argument to a command ID.
// end closes the connection.
func resolveCommand(env *cmdenv.Env, c *cli.Context) (api *client.Client, id fleet.CommandID, end func(), err error) {
	if api, end, err = env.ConnectWithin(c); err != nil {
		return nil, "", nil, err
	}
	if id, err = findCommand(env, c, api, c.Args().First()); err != nil {
		end()
		return nil, "", nil, err
	}
	return api, id, end, nil
}
