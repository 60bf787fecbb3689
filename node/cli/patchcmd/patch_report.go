package patchcmd

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/patchreport"
	"fleet/node/operator/run"
	"fleet/node/operator/windows"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/window"
)

func patchReportCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "report", ArgsUsage: "[RUN]", Usage: "show what a patch run did on each host, problems first",
		Description: `Shows each host's outcome, cause, package changes and reboot, whether it is still drained,
and what it is missing now. RUN is the ID of a window's run, a rollout or a patch command,
the start of one, or "last" for your own most recent installation. The default is the
newest run; --since selects all runs of a period.
The table shortens long lists. The exit code does not depend on the outcomes.
The HTML page opens with the summary of "fleet patch status" and a trend of four weeks.

To get the report by mail after each run, use "fleet notify put NAME --on patch-report".

Examples:
  fleet patch report --window prod
  fleet patch report --since 7d -o html > week.html` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Window.Define("only runs of the maintenance window `NAME`"),
			opt.Since.Define("all runs since `WHEN`: 2026-11-30, 12h or 7d (UTC)"),
			cmdenv.Opt.Output.Default(cmdenv.FormTable).Define("output `FORM`: table, html, csv, json, yaml or name (default table)", "o"),
		}, cmdenv.ClientFlags()),
	}, cmdenv.OptionalArg, cmdenv.Connected(patchReport))
}

// patchRunArgument returns the ID of a run, or the start of one, in lower case. It is "" without an argument.
func patchRunArgument(env *cmdenv.Env, c *cli.Context, api *client.Client) (string, error) {
	if c.NArg() == 0 {
		return "", nil
	}
	if c.Args().First() == run.Last {
		return findLastRun(env, c, api)
	}

	const longestPrefix = 35 // run.IDPrefix does not match a complete ID, which has one more character
	id := strings.ToLower(strings.TrimSpace(c.Args().First()))
	prefix := id[:min(len(id), longestPrefix)]
	if !run.IDPrefix.MatchString(prefix) {
		return "", cmdenv.Usagef("invalid RUN %.64q: expected an ID, at least its first 4 characters, or last", c.Args().First()).
			WithHint("find it with: fleet patch report --window NAME, or --since 7d")
	}
	return id, nil
}

// findLastRun resolves "last", and names that run, because it may not be the one that the user remembers.
func findLastRun(env *cmdenv.Env, c *cli.Context, api *client.Client) (string, error) {
	last, err := patching.OwnNewestRun(c.Context, api)
	if err != nil {
		return "", err
	}
	if !cmdenv.Opt.Quiet.Get(c) {
		env.Say(fmt.Sprintf("%q is run %.8s (%s, %s)", run.Last, last.RunId, display.Count(len(last.Hosts), "host"), display.Ago(env.Now(), last.Started)))
	}
	return last.RunId, nil
}

// readReportStart reads --since, and prints a note if results that old are no longer kept.
func readReportStart(env *cmdenv.Env, c *cli.Context, now time.Time) (fleet.Instant, error) {
	const endOfDay = false // a date means the start of that day
	since, err := cmdenv.ParseWhen("since", opt.Since.Get(c), now.UTC(), endOfDay)
	if err != nil {
		return 0, err
	}

	const noteAfter = 31 * 24 * time.Hour // a day more than is kept, so that "--since 30d" gets no note
	if now.Sub(since) > noteAfter {
		env.Notes([]string{"results are kept for at most 30 days; for earlier changes, see: fleet patch history --packages"})
	}

	// In the request, 0 would mean that --since is not set. A far date does not fit in nanoseconds.
	earliest, latest := time.Unix(1, 0), now.AddDate(1, 0, 0)
	switch {
	case since.Before(earliest):
		since = earliest
	case since.After(latest):
		since = latest
	}
	return fleet.InstantOf(since.UnixNano()), nil
}

// checkWindowKnown reads one run of a window, only for the error: it suggests a similar name.
func checkWindowKnown(c *cli.Context, api *client.Client, name string) error {
	if err := window.CheckName(name); err != nil {
		return err
	}
	const limit = 1
	_, err := windows.Runs.History(c.Context, api, name, limit)
	return err
}

func patchReport(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	id, err := patchRunArgument(env, c, api)
	if err != nil {
		return err
	}

	req := fleet.DescribePatchRunsRequest{RunId: id, Window: opt.Window.Get(c)}
	if id != "" && (opt.Since.IsSet(c) || opt.Window.IsSet(c)) {
		return cmdenv.Usagef("RUN cannot be used with --since or --window")
	}
	if opt.Since.IsSet(c) {
		req.Since, err = readReportStart(env, c, env.FleetNow(api))
		if err != nil {
			return err
		}
	}
	if opt.Window.IsSet(c) {
		if err := checkWindowKnown(c, api, req.Window); err != nil {
			return err
		}
	}

	report, err := patchreport.Read(c.Context, api, req, env.Now())
	if err != nil {
		return err
	}
	if cmdenv.Opt.Output.Get(c) == cmdenv.FormHTML {
		allHosts := id == "" && req.Window == ""
		report.AddOverview(c.Context, api, allHosts)
	}
	env.Notes(report.Notes)
	if len(report.Runs) == 0 {
		env.Notes([]string{"no patches were installed in this period"})
	}
	return printPatchReport(env, c, report)
}

func printPatchReport(env *cmdenv.Env, c *cli.Context, report *patchreport.Report) error {
	switch cmdenv.Opt.Output.Get(c) {
	case cmdenv.FormCSV:
		return cmdenv.WriteRows(env.Out, report.Records())
	case cmdenv.FormHTML:
		_, err := io.WriteString(env.Out, report.HTML())
		return err
	}

	ids := operator.Map(report.Runs, func(r patchreport.Run) string { return r.RunId })
	return env.Print(c, cmdenv.Result{Value: report, Names: ids, Table: func(w io.Writer) {
		for i, r := range report.Runs {
			if i > 0 {
				fmt.Fprintln(w)
			}
			fmt.Fprintln(w, display.EscapeCell(r.Title()))

			t := display.NewTable("HOST", "OUTCOME", "DETAILS")
			for _, h := range r.Hosts {
				const itemsPerList = 2
				cells := h.Cells(itemsPerList)
				name, outcome, cause, changes, leftToDo := cells[0], cells[1], cells[2], cells[3], cells[4]
				if leftToDo != "" {
					leftToDo = "left to do: " + leftToDo
				}
				t.Add(name, outcome, display.JoinNonEmpty("; ", cause, changes, leftToDo))
			}
			t.Write(w)
			writeLongCauses(w, r.Hosts)
		}
	}})
}

// writeLongCauses repeats the causes that a terminal's table may have cut, because the reader needs
// their end too.
func writeLongCauses(w io.Writer, hosts []patchreport.Host) {
	terminal, ok := w.(display.Terminal)
	if !ok || terminal.Columns() <= 0 {
		return
	}

	names := map[string][]string{} // by cause
	for _, h := range hosts {
		if len(h.Cause) > terminal.Columns()*2/3 {
			names[h.Cause] = append(names[h.Cause], h.Name)
		}
	}
	for _, cause := range slices.Sorted(maps.Keys(names)) {
		fmt.Fprintf(w, "\n%s\n", display.EscapeCell(nodeset.Fold(names[cause])+"  "+cause))
	}
}
