package vulncmd

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/hardening"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/spec/scap"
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
If --content is a local file, it is stored under its name first. To scan on a schedule, use
the document Fleet-HardeningScan in an association or window.

Example:
  fleet hardening scan --all --content ssg-debian12-ds.xml --profile cis_level1_server` + scanExits,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.Content.Define("use the source data stream in `FILE`, or the stored one with this name"),
					opt.Profile.Define("check the rules of `PROFILE`"),
					opt.Memory.Define("stop a scan that uses more than `N` MiB of memory (default 1024)"),
					opt.MaxAge.Define("report a host as unknown once its scan is older than `DURATION` (default 35d)"),
					opt.Concurrency.Default("20").Define("scan at most `N` hosts, or N%, at a time (default 20)"),
					cmdenv.Opt.Timeout.Define("stop a scan after `DURATION` (default 1h)"),
				}, cmdenv.SelectFlags(), cmdenv.RowsFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OptionalArg, cmdenv.Connected(hardeningScan))),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list", "status"}, Usage: "list the last scan of each host and profile",
				Description: "Example:\n  fleet hardening ls --label env=prod" + hardeningLsExits,
				Flags:       readFlags(profile, opt.Strict.Define("exit with code 2 if any host fails a rule or is unknown")),
			}, cmdenv.NoArgs, cmdenv.Connected(hardeningLs)),
			env.Leaf(&cli.Command{
				Name: "rules", Usage: "list the rules that did not pass, and on how many hosts",
				Description: "The table scap_result of \"fleet query\" has a row for each rule and host.\n\nExamples:\n  fleet hardening rules\n  fleet hardening rules --node web1 --passed" + cmdenv.RequestExits,
				Flags:       readFlags(profile, opt.Passed.Define("include the rules that passed or do not apply")),
			}, cmdenv.NoArgs, cmdenv.Connected(hardeningRules)),
			cmdenv.Interruptible(env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, Usage: "delete the results of a profile from hosts",
				Description: "The results of past days remain in the inventory.\n\nExample:\n  fleet hardening rm --all --profile standard" + hardeningRmExits,
				Flags: cmdenv.Flags([]cli.Flag{opt.Profile.Define("delete the results of `PROFILE`")},
					cmdenv.SelectFlags(), cmdenv.ClientFlags()),
			}, cmdenv.NoArgs, cmdenv.Connected(hardeningRm))),
			contentCommand(env),
		},
	}
}

// Limits for the flags of a scan.
const (
	minScanTimeout   = 5 * time.Second
	maxScanTimeout   = 48 * time.Hour
	maxScanMemoryMiB = 999_999
)

func hardeningScan(env *cmdenv.Env, c *cli.Context, api *client.Client) (err error) {
	if err := cmdenv.SelectArgument(c); err != nil {
		return err
	}
	s := &hardening.Scan{
		Content:     strings.TrimSpace(opt.Content.Get(c)),
		MemoryMiB:   opt.Memory.Get(c),
		Concurrency: opt.Concurrency.Get(c),
	}
	const tenYears = 3650 // days
	s.MaxAgeDays, err = opt.MaxAge.Days(c, tenYears)
	if err != nil {
		return err
	}
	s.Timeout, err = cmdenv.Opt.Timeout.Duration(c)
	if err != nil {
		return err
	}

	switch {
	case s.Timeout != 0 && (s.Timeout < minScanTimeout || s.Timeout > maxScanTimeout):
		return cmdenv.Usagef("invalid --timeout %s: expected 5s to 48h", cmdenv.Opt.Timeout.Get(c))
	case s.Content == "":
		return cmdenv.Usagef("--content is required").WithHint("the package scap-security-guide or ssg-debian has files such as ssg-debian12-ds.xml")
	case opt.Memory.IsSet(c) && (s.MemoryMiB < 1 || s.MemoryMiB > maxScanMemoryMiB):
		return cmdenv.Usagef("invalid --memory %d: expected a number of MiB, such as 2048", s.MemoryMiB)
	}
	return runScan(env, c, api, s)
}

func hardeningRm(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	return runScan(env, c, api, &hardening.Scan{Remove: true})
}

// prepareContent checks a scan's content and profile, and uploads the content if it is a new local file.
func prepareContent(env *cmdenv.Env, c *cli.Context, api *client.Client, s *hardening.Scan) error {
	transfer, stopProgress := newTransfer(env)
	err := s.Prepare(c.Context, api, transfer)
	stopProgress()
	if err != nil {
		return err
	}
	env.QueryWarnings(s.Notes...)
	return nil
}

// runScan sets s.Profile from --profile, and runs s on the selected hosts. With s.Remove, the hosts
// delete their results instead of scanning, so there is no content to prepare and no summary to print.
func runScan(env *cmdenv.Env, c *cli.Context, api *client.Client, s *hardening.Scan) error {
	s.Profile = scap.ShortID(strings.TrimSpace(opt.Profile.Get(c)))
	if s.Profile == "" {
		return cmdenv.Usagef("--profile is required").WithHint("list the profiles of stored content with: fleet hardening content ls")
	}
	if err := scap.CheckName(s.Profile); err != nil {
		return cmdenv.Usagef("--profile: %v", err)
	}
	if !cmdenv.SelectsHosts(c) {
		return cmdenv.Usagef("specify the hosts with --all, --node or --label")
	}

	if !s.Remove {
		if err := prepareContent(env, c, api, s); err != nil {
			return err
		}
	}

	permission, err := s.Permission()
	if err != nil {
		return err
	}
	hosts, err := resolveHosts(env, c, api, permission)
	if err != nil {
		return err
	}

	stopWaiting := env.WhileWaiting("waiting for " + display.Count(len(hosts), "host") + "; a scan can take several minutes")
	results, failures, err := s.Run(c.Context, api, hosts)
	stopWaiting()
	if err != nil {
		noteFailures(env, failures)
		return err
	}

	var printErr error
	if !s.Remove {
		printErr = printSummaries(env, c, results)
	}
	noteFailures(env, failures)
	if printErr != nil {
		return printErr
	}
	if len(failures) > 0 {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}

func noteFailures(env *cmdenv.Env, failures []string) {
	for _, text := range failures {
		env.Say("failed: " + text)
	}
}

func printSummaries(env *cmdenv.Env, c *cli.Context, all []hardening.Summary) error {
	t := newTable("HOST", "PROFILE", "STATUS", "PASSED", "FAILED", "MANUAL", "N/A", "SCANNED", "REASON")
	for _, s := range all {
		t = append(t, summaryRow(s))
	}

	names := operator.Map(all, func(s hardening.Summary) string { return s.Name })
	names = slices.Compact(names) // a host has one summary for each profile
	return printWithCSV(env, c, t, cmdenv.Result{Value: map[string]any{"Scans": all}, Names: names, Table: t.write})
}

func summaryRow(s hardening.Summary) []string {
	counts := operator.Map([]int{s.Passed, s.Failed, s.Manual, s.NotApplicable}, strconv.Itoa)
	if s.ResultFile == "" {
		clear(counts) // without a result, the counts are unknown and not 0
	}
	var scanned string
	if !s.Scanned.IsZero() {
		scanned = s.Scanned.Format(time.RFC3339)
	}
	return slices.Concat([]string{s.Name, s.Profile, s.Status}, counts, []string{scanned, s.Reason})
}

func hardeningLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	hosts, err := selectedHosts(env, c, api)
	if err != nil {
		return err
	}
	all, err := hardening.Summaries(c.Context, api, opt.Profile.Get(c), hosts)
	if err != nil {
		return err
	}
	if err := printSummaries(env, c, all); err != nil {
		return err
	}

	notCompliant := func(s hardening.Summary) bool { return s.Status != patching.Compliant }
	if opt.Strict.Get(c) && slices.ContainsFunc(all, notCompliant) {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}

func hardeningRules(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	hosts, err := selectedHosts(env, c, api)
	if err != nil {
		return err
	}
	r, err := hardening.Rules(c.Context, api, opt.Profile.Get(c), opt.Passed.Get(c), hosts)
	if err != nil {
		return err
	}

	rows := query.Texts(r)
	t := newTable(operator.Map(r.Columns, strings.ToUpper)...)
	t = append(t, rows...)
	names := operator.Map(rows, func(row []string) string { return row[0] })
	printErr := printWithCSV(env, c, t, cmdenv.Result{Value: r, Names: names, Table: t.write})

	noteUnknown(env, r.Unknown)
	if r.More {
		env.Say(fmt.Sprintf("only the first %d rows are shown: add --profile", len(r.Rows)))
	}
	return printErr
}

func contentCommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: "content", Usage: "manage the stored SCAP content",
		Subcommands: []*cli.Command{
			cmdenv.Interruptible(env.Leaf(&cli.Command{
				Name: "put", ArgsUsage: "FILE", Usage: "store or replace a source data stream",
				Description: `Stores FILE on the voters, under its name. Scheduled scans that name it use the new version
from now on. Content can run scripts as root, so store only files that you trust.

Example:
  fleet hardening content put ssg-debian12-ds.xml` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OneArg, cmdenv.Connected(contentPut))),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list the stored content and its profiles",
				Description: "Example:\n  fleet hardening content ls" + cmdenv.RequestExits,
				Flags:       cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(contentLs)),
			rmCommand(env, fleet.HardeningContentType, "NAME...", "delete stored content",
				"You cannot delete content that a window or association uses.\n\nExample:\n  fleet hardening content rm ssg-debian11-ds.xml"),
		},
	}
}

func contentLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := hardening.Contents(c.Context, api)
	if err != nil {
		return err
	}
	return printContents(env, c, all)
}

func contentPut(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	content, err := hardening.ReadContent(c.Args().First())
	if err != nil {
		return err
	}

	transfer, stopProgress := newTransfer(env)
	changed, notes, err := content.Put(c.Context, api, c.Args().First(), transfer)
	stopProgress()
	if err != nil {
		return err
	}
	env.QueryWarnings(notes...)

	printErr := printContents(env, c, []hardening.Content{*content})
	_ = defverbs.NoteIfUnchanged(env, changed, nil) // called only to print the note
	return printErr
}

func printContents(env *cmdenv.Env, c *cli.Context, all []hardening.Content) error {
	t := display.NewTable("NAME", "SHA256", "PROFILES")
	for _, one := range all {
		t.Add(one.Name, one.SHA256, strings.Join(one.Profiles, " "))
	}
	names := operator.Map(all, func(c hardening.Content) string { return c.Name })
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Contents": all}, Names: names, Table: t.Write})
}
