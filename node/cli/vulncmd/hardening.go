package vulncmd

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/hardening"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
)

// A hardening scan runs OpenSCAP on each host. Its input, called content, is an XML file of rules
// that the voters store. A profile, such as cis_level1_server, selects some of those rules.
// Each host keeps its last result for each profile, and reports it in its inventory.

const (
	scanExits = `

Exit codes: 0 success, even if rules fail, 1 request failed, 2 it failed on some hosts,
3 no quorum, 4 permission denied, 64 usage error`

	hardeningLsExits = `

Exit codes: 0 success, 1 request failed, 2 with --strict, some hosts fail or are
unknown, 3 no quorum, 4 permission denied, 64 usage error`

	hardeningRmExits = `

Exit codes: 0 success, 1 request failed, 2 it failed on some hosts,
3 no quorum, 4 permission denied, 64 usage error`
)

// HardeningCommand returns "fleet hardening".
func HardeningCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.StoredNames(fleet.HardeningContentType), "hardening content rm NAME")
	profile := opt.Profile.Define("show only the results of `PROFILE`")
	return &cli.Command{
		Name: "hardening", Category: cmdenv.CategoryNouns, Usage: "check hosts against CIS, STIG and other SCAP profiles",
		Subcommands: []*cli.Command{
			cmdenv.Interruptible(env.Leaf(&cli.Command{
				Name: "scan", ArgsUsage: "[SET]", Usage: "scan hosts with their OpenSCAP",
				Description: `Each host needs oscap, and gets the content from the voters. The scan changes no settings.
A local file is stored under its name first. Without --content, each host is scanned as its
hardening groups require. To scan on a schedule, use the document Fleet-HardeningScan in an
association or window.

Examples:
  fleet hardening scan --all --content ssg-debian12-ds.xml --profile cis_level1_server
  fleet hardening scan --all` + scanExits,
				Flags: cmdenv.Flags(inputFlags(), []cli.Flag{
					opt.Memory.Define("stop a scan that uses more than `N` MiB of memory (default 1024)"),
					opt.MaxAge.Define("report a host as unknown once its scan is older than `DURATION` (default 35d)"),
					opt.Concurrency.Default("20").Define("scan at most `N` hosts, or N%, at a time (default 20)"),
					cmdenv.Opt.Timeout.Define("stop a scan after `DURATION` (default 1h)"),
				}, cmdenv.SelectFlags(), cmdenv.QuietFlag(), cmdenv.RowsFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OptionalArg, cmdenv.Connected(hardeningScan))),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list", "status"}, Usage: "list the last scan of each host and profile",
				Description: "Example:\n  fleet hardening ls --label env=prod" + hardeningLsExits,
				Flags:       readFlags(profile, opt.Strict.Define("exit with code 2 if any host fails a rule or is unknown")),
			}, cmdenv.NoArgs, cmdenv.Connected(hardeningLs)),
			env.Leaf(&cli.Command{
				Name: "rules", Usage: "list the rules that did not pass, with their hosts and the cause",
				Description: "The table scap_result of \"fleet query\" has a row for each rule and host.\n\nExamples:\n  fleet hardening rules\n  fleet hardening rules --node web1 --passed" + cmdenv.RequestExits,
				Flags:       readFlags(profile, opt.Passed.Define("include the rules that passed or do not apply")),
			}, cmdenv.NoArgs, cmdenv.Connected(hardeningRules)),
			cmdenv.Interruptible(env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, Usage: "delete the results of a profile from hosts",
				Description: "The results of past days remain in the inventory.\n\nExample:\n  fleet hardening rm --all --profile standard" + hardeningRmExits,
				Flags: cmdenv.Flags([]cli.Flag{opt.Profile.Define("delete the results of `PROFILE`")},
					cmdenv.SelectFlags(), cmdenv.ClientFlags()),
			}, cmdenv.NoArgs, cmdenv.Connected(hardeningRm))),
			env.Leaf(&cli.Command{
				Name: "report", Usage: "write a report by host and rule, with the exceptions, for an auditor",
				Description: "The HTML page loads nothing. JSON and YAML also have the rules that passed.\n\nExample:\n  fleet hardening report > hardening.html" + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{profile, cmdenv.Opt.Output.Default(cmdenv.FormHTML).Define("output `FORM`: html, table, json, yaml or name (default html)", "o")},
					cmdenv.SelectFlags(), cmdenv.StaleFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.NoArgs, cmdenv.Connected(hardeningReport)),
			groupCommand(env),
			exceptionCommand(env),
			contentCommand(env),
		},
	}
}

func summaryTable(all []hardening.Summary) (t table, names []string) {
	t = newTable("HOST", "PROFILE", "STATUS", "PASSED", "FAILED", "MANUAL", "N/A", "SCANNED", "REASON", "ACCEPTED", "GROUP")
	for _, s := range all {
		t = append(t, summaryRow(s))
		names = append(names, s.Name)
	}
	return t, slices.Compact(names) // a host has one summary for each profile
}

func printSummaries(env *cmdenv.Env, c *cli.Context, all []hardening.Summary) error {
	t, names := summaryTable(all)
	return printWithCSV(env, c, t, cmdenv.Result{Value: map[string]any{"Scans": all}, Names: names, Table: t.write})
}

func summaryRow(s hardening.Summary) []string {
	counts := operator.Map([]int{s.Passed, s.Failed, s.Manual, s.NotApplicable}, strconv.Itoa)
	accepted := strconv.Itoa(s.Accepted)
	if s.ResultFile == "" { // without a result, the counts are unknown and not 0
		clear(counts)
		accepted = ""
	}
	var scanned string
	if !s.Scanned.IsZero() {
		scanned = s.Scanned.Format(time.RFC3339)
	}
	return slices.Concat([]string{s.Name, s.Profile, s.Status}, counts, []string{scanned, s.Remark(), accepted, s.Group})
}

// readSelection returns what the flags of a read select.
func readSelection(env *cmdenv.Env, c *cli.Context, api *client.Client) (hardening.Selection, error) {
	hosts, err := selectedHosts(env, c, api)
	return hardening.Selection{Profile: opt.Profile.Get(c), Hosts: hosts}, err
}

func noteUngrouped(env *cmdenv.Env, names []string) {
	if len(names) > 0 {
		env.Notes([]string{"left out, because they are in no hardening group: " + fleet.FewOf(names)})
	}
}

func hardeningLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	selection, err := readSelection(env, c, api)
	if err != nil {
		return err
	}
	a, err := hardening.Assess(c.Context, api, selection)
	if err != nil {
		return err
	}
	if err := printSummaries(env, c, a.Scans); err != nil {
		return err
	}
	noteUngrouped(env, a.Ungrouped)
	for _, name := range a.EmptyGroups {
		env.QueryWarnings("the hardening group " + name + " has no hosts; check its labels with: fleet hardening group ls")
	}
	hasResults := func(s hardening.Summary) bool { return s.ResultFile != "" }
	if p := selection.Profile; p != "" && !a.Policy.HasGroupFor(p) && !slices.ContainsFunc(a.Scans, hasResults) {
		env.Notes([]string{"no group or result has the profile " + p})
	}

	notCompliant := func(s hardening.Summary) bool { return s.Status != patching.Compliant }
	if opt.Strict.Get(c) && (len(a.Scans) == 0 || len(a.EmptyGroups) > 0 || slices.ContainsFunc(a.Scans, notCompliant)) {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}

func hardeningRules(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	selection, err := readSelection(env, c, api)
	if err != nil {
		return err
	}
	r, err := hardening.Rules(c.Context, api, selection.Profile, opt.Passed.Get(c), selection.Hosts)
	if err != nil {
		return err
	}

	rows := query.Texts(r)
	t := newTable(operator.Map(r.Columns, strings.ToUpper)...)
	t = append(t, rows...)
	names := operator.Map(rows, func(row []string) string { return row[0] })
	printErr := printWithCSV(env, c, t, cmdenv.Result{Value: r, Names: names, Table: t.write})

	noteUnknown(env, r.Unknown)
	return printErr
}

func hardeningReport(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	selection, err := readSelection(env, c, api)
	if err != nil {
		return err
	}
	report, err := hardening.ReadReport(c.Context, api, selection)
	if err != nil {
		return err
	}

	if cmdenv.Opt.Output.Get(c) == cmdenv.FormHTML {
		return report.WriteHTML(env.Out)
	}
	t, names := summaryTable(report.Scans)
	return env.Print(c, cmdenv.Result{Value: report, Names: names, Table: t.write})
}
