package commandcmd

import (
	"context"
	"fmt"
	"regexp"
	"slices"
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

func grepCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name:      "grep",
		ArgsUsage: "PATTERN [COMMAND...]",
		Usage:     "search the output of commands",
		Description: `Searches the stored stdout and stderr of every host for PATTERN, an RE2 regular
expression. "web1:12:text" is line 12 of stdout, "web1!3:text" line 3 of stderr.
Lines over 64 KiB are searched in parts.

Without a COMMAND, searches the newest one, or the newest N with --last. With several
commands, each line starts with a short command ID.

` + commandArgHelp + `

Examples:
  fleet command grep 'I/O error'
  fleet command grep -i -l warning 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b
  fleet command grep -c . --last 5

Exit codes: 0 a line matched, 1 no match or request failed,
2 some output could not be searched, 3 no quorum, 4 permission denied, 64 usage error`,
		Flags: cmdenv.Flags(cmdenv.OutputFlag(), []cli.Flag{
			opt.IgnoreCase.Define("match case-insensitively", "i"),
			opt.InvertMatch.Define("select lines that do not match", "v"),
			opt.Hosts.Define("print only the names of hosts with a matching line", "l"),
			opt.Count.Define("print only the number of matching lines per host", "c"),
			opt.Last.Default(1).Define("search the newest `N` commands if no COMMAND is given (default 1)"),
		}, cmdenv.ClientFlags(), cmdenv.WaitFlag()),
	}, cmdenv.MinArgs(1), grep)
}

// maxGrepCommands is the largest value of --last.
const maxGrepCommands = 1000

func readGrepPattern(c *cli.Context) (*regexp.Regexp, error) {
	text := c.Args().First()
	if opt.IgnoreCase.Get(c) {
		text = "(?i)" + text
	}
	pattern, err := regexp.Compile(text)
	if err != nil {
		return nil, cmdenv.Usagef("invalid PATTERN: %s", strings.TrimPrefix(err.Error(), "error parsing regexp: ")).
			WithHint("the syntax is RE2; escape special characters with a backslash: '\\[error\\]'")
	}
	return pattern, nil
}

// checkGrepArgs validates the flags and the COMMAND arguments.
func checkGrepArgs(c *cli.Context) error {
	if opt.Hosts.Get(c) && opt.Count.Get(c) {
		return cmdenv.Usagef("--hosts cannot be used with --count")
	}
	for _, text := range c.Args().Tail() {
		if err := run.CheckID(text); err != nil {
			return err
		}
	}

	last := opt.Last.Get(c)
	switch {
	case last < 1 || last > maxGrepCommands:
		return cmdenv.Usagef("invalid --last %d: expected 1 to %d", last, maxGrepCommands)
	case c.Args().Len() > 1 && opt.Last.IsSet(c):
		return cmdenv.Usagef("--last cannot be used with a COMMAND")
	}
	return nil
}

func grep(env *cmdenv.Env, c *cli.Context) error {
	pattern, err := readGrepPattern(c)
	if err != nil {
		return err
	}
	if err := checkGrepArgs(c); err != nil {
		return err
	}

	api, end, err := env.ConnectWithin(c)
	if err != nil {
		return err
	}
	defer end()

	ids, err := commandsToSearch(env, c, api, opt.Last.Get(c))
	if err != nil {
		return err
	}
	return search(env, c, api, ids, &run.Search{
		Pattern: pattern,
		Invert:  opt.InvertMatch.Get(c),
		Matches: []run.Match{}, // JSON shows [] instead of null if nothing matches
	})
}

// commandsToSearch returns the commands in the arguments, or else up to last of the newest ones.
func commandsToSearch(env *cmdenv.Env, c *cli.Context, api *client.Client, last int) ([]fleet.CommandID, error) {
	var ids []fleet.CommandID
	for _, text := range c.Args().Tail() {
		id, err := findCommand(env, c, api, text)
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	if len(ids) > 0 {
		return ids, nil
	}

	newest, err := run.Newest(c.Context, api, ssm.ListCommandsRequest{}, last)
	if err != nil {
		return nil, err
	}
	ids = operator.Map(newest.Commands, func(cmd ssm.Command) fleet.CommandID { return fleet.CommandID(cmd.CommandId) })
	if len(ids) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "no command has run yet").WithHint(run.SendHint)
	}

	if len(ids) == 1 { // otherwise each line names its command
		env.Say("searching command " + commandLine(env, newest.Commands[0]))
	}
	return ids, nil
}

// search searches the output that the commands have so far, and prints the matches.
func search(env *cmdenv.Env, c *cli.Context, api *client.Client, ids []fleet.CommandID, s *run.Search) error {
	g := &grepper{
		env:        env,
		api:        api,
		search:     s,
		table:      cmdenv.Opt.Output.Get(c) == cmdenv.FormTable,
		onlyHosts:  opt.Hosts.Get(c),
		onlyCounts: opt.Count.Get(c),
		showIDs:    len(ids) > 1,
	}
	for _, id := range ids {
		if err := g.searchCommand(c.Context, id); err != nil {
			return err
		}
	}

	if g.printedBinary {
		env.Notes([]string{"binary lines were escaped; for the exact bytes: fleet command output COMMAND NODE --raw > FILE"})
	}
	if !g.table {
		if err := env.Print(c, cmdenv.Result{Value: s.Matches, Names: g.matchedHosts}); err != nil {
			return err
		}
	}

	switch {
	case len(g.hiddenHosts) > 0:
		return fmt.Errorf("not searched on %s: %w", display.EscapeCell(nodeset.Fold(g.hiddenHosts)), fleet.OutputDenied())
	case g.incomplete:
		return cmdenv.ExitError(cmdenv.ExitSome)
	case len(g.matchedHosts) == 0:
		return cmdenv.ExitError(cmdenv.ExitFailed)
	}
	return nil
}

// A grepper is one run of "command grep".
type grepper struct {
	env    *cmdenv.Env
	api    *client.Client
	search *run.Search

	table      bool // print matches as they are found, instead of collecting them in search.Matches
	onlyHosts  bool
	onlyCounts bool
	showIDs    bool // each line starts with a short command ID

	matchedHosts  []string // IDs, once for each command with a match
	hiddenHosts   []string // names of the hosts whose output the caller may not read
	incomplete    bool     // some output could not be searched
	printedBinary bool
}

// searchCommand searches the output of each host that has a result.
func (g *grepper) searchCommand(ctx context.Context, id fleet.CommandID) error {
	answers, err := run.Present(ctx, g.api, id)
	if err != nil {
		return err
	}
	if missing := answers.Counts.TargetCount - len(answers.Final); missing > 0 {
		fmt.Fprintf(g.env.Err, "%s: %s with no result yet\n", id, display.Count(missing, "host"))
	}

	labels := answers.Labels()
	for _, result := range answers.Sorted() {
		if result.OutputHidden {
			if !slices.Contains(g.hiddenHosts, labels[result.InstanceId]) {
				g.hiddenHosts = append(g.hiddenHosts, labels[result.InstanceId])
			}
			continue
		}

		name := display.EscapeCell(labels[result.InstanceId])
		if err := g.searchHost(ctx, id, result, name); err != nil {
			return err
		}
	}
	return nil
}

// searchHost searches the output of one host. name is already escaped.
func (g *grepper) searchHost(ctx context.Context, id fleet.CommandID, result fleet.InvocationEvent, name string) error {
	prefix := name
	if g.showIDs {
		prefix = fmt.Sprintf("%.8s %s", string(id), name)
	}
	if g.table {
		g.search.Each = func(m run.Match) error { return g.printMatch(prefix, m) }
	}

	noteUnsearched := func(err error) {
		g.incomplete = true
		fmt.Fprintf(g.env.Err, "%s: not searched: %s\n", name, display.EscapeCell(err.Error()))
	}
	matches, err := g.search.Host(ctx, g.api, id, result, noteUnsearched)
	if err != nil {
		return err
	}

	switch {
	case g.table && g.onlyHosts && matches > 0:
		fmt.Fprintln(g.env.Out, prefix)
	case g.table && g.onlyCounts:
		fmt.Fprintf(g.env.Out, "%s:%d\n", prefix, matches)
	}
	if matches > 0 {
		g.matchedHosts = append(g.matchedHosts, string(result.InstanceId))
	}
	return nil
}

func (g *grepper) printMatch(prefix string, m run.Match) error {
	if g.onlyHosts || g.onlyCounts {
		return nil
	}
	g.printedBinary = g.printedBinary || remoterun.IsBinary(m.Text)
	_, err := fmt.Fprintf(g.env.Out, "%s%s%d:%s\n", prefix, remoterun.StreamMarks[m.Stream], m.Line, display.Escape(m.Text))
	return err
}
