package cli

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/operator/run"
)

func (e *env) rerunCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "rerun", ArgsUsage: "COMMAND", Usage: "run a command again, as a new one",
		Description: `The same document and parameters, as the same user, with the same --concurrency
and --max-errors, on the same targets: what labels selected is looked up again,
hosts that were named are those hosts.
--failed runs it only on the hosts of the command that did not succeed, --node
only on some of its hosts. It is shown and asked about as "fleet run" does.
A patch scan or install uses each host's current baseline, unless the original
command named one.

` + commandIs + `

Examples:
  fleet command rerun last --failed
  fleet command rerun 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b --node 'web[01-20]' --dry-run

Exit codes: 0 all succeeded, 1 the request failed or the waiting ended,
2 some hosts did not succeed, 3 no quorum, 4 not allowed, 5 output is missing, 64 usage`,
		Flags: flags([]cli.Flag{
			&cli.BoolFlag{Name: "failed", Usage: "only on hosts that ended otherwise than with Success"},
			&cli.StringSliceFlag{Name: "node", Aliases: []string{"w"}, Usage: "only on the hosts `SET` of those that had it"},
			&cli.StringFlag{Name: "timeout", Usage: "it is ended on a host after `DURATION`, 5s to 48h (default: as before)"},
		}, paceFlags("as before"), sendFlags(), answerFlags(), outputFlag(), clientFlags()),
	}, 1, 1, e.rerun)
}

func (e *env) rerun(c *cli.Context) error {
	if err := checkAnswerFlags(c); err != nil {
		return err
	}
	if err := run.CheckID(c.Args().First()); err != nil {
		return err
	}
	r := run.Rerun{Failed: c.Bool("failed")}
	var err error
	if r.Options, err = runOptions(c); err != nil {
		return err
	}
	if r.Timeout, err = executionTimeout(c); err != nil {
		return err
	}
	api, id, end, err := e.reachCommand(c)
	if err != nil {
		return err
	}
	defer end()
	d, err := run.Describe(c.Context, api, id)
	if err != nil {
		return err
	}
	if r.Sets, err = hostSets(c.StringSlice("node")); err != nil {
		return err
	}
	command, notes, err := run.Again(c.Context, api, d.Command, d.CommandInvocations, r)
	if e.notes(notes); err != nil {
		return err
	}
	if !c.Bool("dry-run") {
		fmt.Fprintf(e.err, "again on %s (%d): %s\n", escapeCell(foldViews(command.Nodes)), len(command.Nodes), escapeCell(cut(run.Summary(d.Command), 100)))
	}
	return e.launch(c, api, command)
}
