package patchcmd

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/cli/patchflags"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/operator/rollout"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
)

const patchExits = `

Exit codes: 0 success, 1 request failed, 2 some hosts failed, 3 no quorum,
4 permission denied, 64 usage error`

func patchSourceFlags() []cli.Flag {
	return []cli.Flag{
		patchflags.Opt.Via.Define("get indexes and packages from the hosts in `SET` instead of the repositories"),
		patchflags.SnapshotFlag(),
		cmdenv.Opt.Timeout.Define("time out on each host after `DURATION`, 1m to 48h (default 30m)"),
	}
}

func installFlags() []cli.Flag {
	return []cli.Flag{
		patchflags.Opt.Before.Define("run the script `FILE` on each host before installing"),
		patchflags.Opt.After.Define("run the script `FILE` on each host afterwards"),
		patchflags.Opt.Watch.Default("10s").Define("require previously running services to stay up for `DURATION`, up to 10m (default 10s; 60s on canaries)"),
		patchflags.HealthFlag(),
	}
}

// PatchCommand returns "fleet patch".
func PatchCommand(env *cmdenv.Env) *cli.Command {
	withCommonFlags := func(groups ...[]cli.Flag) []cli.Flag {
		return cmdenv.Flags(cmdenv.SelectFlags(), cmdenv.Flags(groups...), cmdenv.OutputFlag(), cmdenv.ClientFlags())
	}
	planFlags := func() []cli.Flag {
		return []cli.Flag{
			patchflags.Opt.Only.Define("select only packages, advisories or CVEs that match `PATTERN`, regardless of the baseline; comma-separated"),
			patchflags.Opt.Like.Define("select the package versions that the hosts in `SET` have; nothing is downgraded"),
			patchflags.Opt.Baseline.Define("use the baseline `NAME` instead of each host's own"),
			patchflags.Opt.AllowRemove.Define("allow removing packages that match `PATTERN` if an update conflicts with them; comma-separated"),
			patchflags.Opt.Reboot.Default("if-needed").Define("reboot hosts `WHEN`: if-needed or never (default if-needed)"),
		}
	}

	return &cli.Command{
		Name: "patch", Aliases: []string{"patches"}, Category: cmdenv.CategoryNouns, Usage: "scan for and install operating system patches",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "status", Aliases: []string{"ls", "list"}, ArgsUsage: "[SET]", Usage: "show missing patches with their severity and age",
				Description: `Shows the result of each host's last scan or installation, without contacting it.
A host is unknown if it was never scanned, is offline, has changed since the scan, or
its package sources lack data that its baseline needs. The exit code does not depend
on the result; for that, use "fleet compliance --patches --strict".

Examples:
  fleet patch status
  fleet patch status --label env=prod --max-age 7d
  fleet patch status --at 2026-11-30 -o csv` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.SelectFlags(), []cli.Flag{
					cmdenv.AtFlag(env),
					cmdenv.MaxAgeFlag(),
				}, cmdenv.RowsFlag(), cmdenv.ClientFlags()),
			}, 0, 1, patchStatus),
			env.Leaf(&cli.Command{
				Name: "scan", ArgsUsage: "[SET]", Usage: "scan hosts for missing patches",
				Description: `Compares the package lists of each host's own mirrors with its baseline (see "fleet
baseline --help"). Nothing is installed. Without a SET, all hosts are scanned.
The exit code is 2 if any host is unknown.

Examples:
  fleet patch scan
  fleet patch scan 'web[01-20]'
  fleet patch scan --label zone=isolated --via gateway1` + patchExits,
				Flags: withCommonFlags(patchSourceFlags()),
			}, 0, 1, patchScan),
			env.Leaf(&cli.Command{
				Name: "plan", ArgsUsage: "[SET]", Usage: "preview what \"fleet patch install\" would do",
				Description: `Scans the hosts and lists every upgrade, new package, removal and expected reboot.
With --baseline, --only, --like or --allow-remove, their patch status is not updated.

Examples:
  fleet patch plan --label env=prod
  fleet patch plan --all --only openssl` + patchExits,
				Flags: withCommonFlags(planFlags(), remoterun.PhaseFlags("patch"), patchSourceFlags(), []cli.Flag{
					opt.Strict.Define("exit with 2 if the installation would fail a patch, such as an unavailable version"),
				}),
			}, 0, 1, patchPlan),
			env.Leaf(&cli.Command{
				Name: "install", ArgsUsage: "SET", Usage: "install missing patches, starting with canaries",
				Description: `Patches the canaries, then the other hosts --concurrency at a time, then the voters
one at a time, leader last. The first host to get any version is a canary for it.
Hosts with the same "cluster" label go one at a time, and wait while patching has left
one of them down, failed or drained. The rollout stops when more than --max-errors hosts
fail. A host also fails if a service that was running before is not running afterwards.

Each host plans as "fleet patch plan" does, and installs, removes and reboots only as
planned. Existing configuration files are kept, and new ones are listed for merging.

Use --before to take a host out of service and --after to put it back. If --before
has started, --after always runs, even after a crash or a reboot. Its variable
FLEET_PATCH_RESULT is Success or Failed.

With --detach, the voters run the whole rollout, canaries included, and the command
prints its ID and exits. No host starts after 24 hours, or once your credential has
expired. Follow it with "fleet window show ID"; stop it with "fleet window stop ID".
With --request, they run it once the approvers of that role agree.

A timeout or cancellation takes effect after the running package transaction.

To resume a rollout, run the command again; installed patches are skipped.

Examples:
  fleet patch install --label env=prod --canary 2
  fleet patch install --label env=prod --like @staging --via gateway1
  fleet patch install web1 --only openssl --reboot never
  fleet patch install --all --before ./drain.sh --after ./undrain.sh --yes
  fleet patch install --label env=prod --detach` + patchExits,
				Flags: withCommonFlags(planFlags(), remoterun.PhaseFlags("patch"), installFlags(), []cli.Flag{
					remoterun.Opt.Detach.Define("let the voters run the rollout; print its ID and exit"),
					cmdenv.Opt.Yes.Define("do not ask for confirmation", "y"),
				}, remoterun.RequestRoleFlags(), patchSourceFlags()),
			}, 0, 1, patchInstall),
			patchReportCommand(env), patchUndoCommand(env), patchReleaseCommand(env),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "HOST", Usage: "show the patches of one host",
				Description: "Example:\n  fleet patch show web1" + cmdenv.RequestExits,
				Flags:       cmdenv.Flags(cmdenv.OutputFlag(), cmdenv.ClientFlags()),
			}, 1, 1, cmdenv.Connected(patchShow)),
			env.Leaf(&cli.Command{
				Name: "history", ArgsUsage: "[SET]", Usage: "list installations and scans, newest first",
				Description: `With --packages, lists the packages that installations changed in the last year.

Examples:
  fleet patch history
  fleet patch history web1 --packages
  fleet patch history --packages --since 30d -o csv` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.Limit.Default(20).Define("print at most `N` rows (default 20 commands, or all packages)"),
					opt.Packages.Define("list changed packages, with versions, operator and reboot"),
					opt.Since.Define("with --packages, list only changes since `WHEN`: 2026-11-30, 12h or 30d (UTC)"),
				}, cmdenv.RowsFlag(), cmdenv.ClientFlags()),
			}, 0, 1, cmdenv.Connected(patchHistory)),
		},
	}
}

// patchView prints the patches of some hosts.
type patchView struct {
	env *cmdenv.Env
	*patching.Set
	c   *cli.Context
	api *client.Client

	notesToStderr bool // print host notes to stderr instead of stdout; see patchView.writeRemarks
}

func newPatchView(env *cmdenv.Env, c *cli.Context, api *client.Client, nodes []fleet.NodeView) *patchView {
	p := &patchView{env: env, Set: patching.NewSet(nodes, env.Now()), c: c, api: api}
	p.At = cmdenv.Opt.At.Get(c)
	p.Delayed = func(host, why string) { env.Say("  " + host + "  " + why) }
	return p
}

// Values for the all parameter of connectPatchView.
const (
	defaultToAllHosts = true
	requireSelection  = false
)

// connectPatchView connects and resolves the selected hosts. If all is set, an empty selection means
// all hosts. The caller must close the view's client.
func connectPatchView(env *cmdenv.Env, c *cli.Context, all bool) (*patchView, error) {
	if err := cmdenv.CheckForm(c); err != nil {
		return nil, err
	}

	// ReadSelection reads only flags, so the argument and the default are turned into flags.
	if set := c.Args().First(); set != "" {
		if err := c.Set(cmdenv.Opt.Node.Name, set); err != nil {
			return nil, err
		}
	}
	if all && !cmdenv.SelectsHosts(c) {
		if err := c.Set(cmdenv.Opt.All.Name, "true"); err != nil {
			return nil, err
		}
	}
	selector, err := cmdenv.ReadSelection(c)
	if err != nil {
		return nil, err
	}
	selector.Role = remoterun.Opt.Request.Get(c)

	api, err := env.Connect(c)
	if err != nil {
		return nil, err
	}
	s, err := resolveHosts(env, c, api, selector)
	if err != nil {
		api.Close()
		return nil, err
	}

	p := newPatchView(env, c, api, s.Nodes)
	p.Selection = s
	return p, nil
}

// resolveHosts resolves a selector and prints its notes. It fails if no host matches.
func resolveHosts(env *cmdenv.Env, c *cli.Context, api *client.Client, selector targets.Selector) (*targets.Selection, error) {
	s, err := targets.Resolve(c.Context, api, selector)
	if err != nil {
		return nil, err
	}
	env.Notes(s.Notes)
	return s, s.Require()
}

func patchScan(env *cmdenv.Env, c *cli.Context) error {
	p, err := connectPatchView(env, c, defaultToAllHosts)
	if err != nil {
		return err
	}
	defer p.api.Close()

	const preview = false
	if err := p.scanHosts(preview); err != nil {
		return err
	}
	if err := p.printStatus(); err != nil {
		return err
	}
	return p.scanExitStatus()
}

func patchPlan(env *cmdenv.Env, c *cli.Context) error {
	p, err := connectPatchView(env, c, defaultToAllHosts)
	if err != nil {
		return err
	}
	defer p.api.Close()

	// These flags ask what would happen under other rules than the hosts' own, so the result must
	// not replace their patch status.
	preview := flagdef.AnySet(c, patchflags.Opt.Only, patchflags.Opt.Like, patchflags.Opt.Baseline,
		patchflags.Opt.AllowRemove, patchflags.Opt.Snapshot)
	if err := p.scanHosts(preview); err != nil {
		return err
	}
	if err := p.printPlan(); err != nil {
		return err
	}

	wouldFail := p.warnOfFailingPatches()
	if wouldFail && opt.Strict.Get(c) {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return p.scanExitStatus()
}

// scanHosts scans the hosts and shows the progress. A preview does not update their patch status.
func (p *patchView) scanHosts(preview bool) error {
	options, err := patchflags.ReadOptions(p.c)
	if err != nil {
		return err
	}

	stopProgress := func() {} // the scan can fail before it starts
	onStart := func(int) { stopProgress = showScanProgress(p.c.Context, p.env, p.Set) }
	err = p.Scan(p.c.Context, p.api, options, preview, onStart)
	stopProgress()
	p.report(err)
	return err
}

// scanExitStatus fails if a host was not scanned, or if a pattern of --only matched nothing.
func (p *patchView) scanExitStatus() error {
	unmatched := p.warnOfUnmatchedPatterns()
	unsuccessful := func(h *patching.Host) bool { return h.Status != "Success" }
	if unmatched || slices.ContainsFunc(p.Sorted(), unsuccessful) {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}

// warnOfFailingPatches warns about patches that would fail to install, and reports whether there are any.
func (p *patchView) warnOfFailingPatches() bool {
	wouldFail := func(h *patching.Host) bool {
		return h.Report != nil && h.Report.Plan != nil && len(h.Report.Plan.Fails) > 0
	}

	p.writeHostLines(p.env.Err, func(h *patching.Host) []string {
		if !wouldFail(h) {
			return nil
		}
		return []string{"warning: the installation would fail for " + fleet.FewOf(h.Report.Plan.Fails) + "; with --strict, the exit code is 2"}
	})
	return slices.ContainsFunc(p.Sorted(), wouldFail)
}

// report prints the notes of a scan or installation that ended with err.
func (p *patchView) report(err error) {
	p.env.Notes(p.Notes)
	if detached, ok := errors.AsType[*rollout.Detached](err); ok {
		fmt.Fprintf(p.env.Err, "the command continues in the background; follow it with: fleet command attach %s, then run: fleet patch status\n", detached.CommandID)
	}
}

// warnOfUnmatchedPatterns prints the patterns of --only that match on no host, and reports whether there are any.
func (p *patchView) warnOfUnmatchedPatterns() bool {
	patterns := p.Unmatched()
	for _, pattern := range patterns {
		fmt.Fprintf(p.env.Err, "--only %s matches nothing: no installed package, update or advisory has that name\n", display.EscapeCell(pattern))
		if definition.NamesAdvisory(pattern) {
			fmt.Fprintln(p.env.Err, "the hosts may have no affected package; with apt, they need release 0.4.0 and imported advisories: see fleet cve show --help")
		}
	}
	return len(patterns) > 0
}

// load reads the stored results, and applies --max-age.
func (p *patchView) load() error {
	age, err := cmdenv.Opt.MaxAge.Duration(p.c)
	if err != nil {
		return err
	}
	return p.Load(p.c.Context, p.api, patching.MaxAge{Duration: age, Text: cmdenv.Opt.MaxAge.Get(p.c)})
}

func patchStatus(env *cmdenv.Env, c *cli.Context) error {
	p, err := connectPatchView(env, c, defaultToAllHosts)
	if err != nil {
		return err
	}
	defer p.api.Close()

	if cmdenv.Opt.At.IsSet(c) {
		allHosts := !flagdef.AnySet(c, cmdenv.Opt.Node, cmdenv.Opt.Target, cmdenv.Opt.Exclude, cmdenv.Opt.Label)
		if err := p.HostsOfTheDay(c.Context, p.api, allHosts); err != nil {
			return err
		}
	}
	if err := p.load(); err != nil {
		return err
	}

	p.notesToStderr = true
	return p.printStatus()
}

// writeCSV writes the patch state for auditors, one record per host. Counts that are not known are empty.
func (p *patchView) writeCSV() error {
	header := []string{
		"as_of", "host", "host_id", "status", "reason", "patch_group",
		"system", "baseline", "scanned", "scan_age_hours", "missing", "failed", "critical", "patches",
		"pending_updates", "security_waiting", "security_rejected", "security_pinned", "security_not_approved",
		"snapshot", "snapshot_created",
	}

	rows := [][]string{header}
	asOf := p.AsOf()
	for _, h := range p.Sorted() {
		row := []string{asOf.UTC().Format(time.RFC3339), h.Name, string(h.InstanceId), h.Verdict(), h.Explain(), h.PatchGroup}
		if h.Report != nil && h.Report.Product != "" {
			row = append(row, reportCells(h.Report, asOf)...)
		}
		unknown := make([]string, len(header)-len(row))
		rows = append(rows, append(row, unknown...))
	}
	return cmdenv.WriteRows(p.env.Out, rows)
}

// reportCells returns the CSV cells from "system" on, as far as r has data for them.
func reportCells(r *patchspec.Report, asOf time.Time) []string {
	var names []string
	critical := 0
	for _, one := range patching.Offending(r) {
		names = append(names, one.Name+"="+cmdenv.FirstOf(one.Offered, one.Version))
		if one.Critical() {
			critical++
		}
	}

	ageHours := max(0, int(asOf.Sub(r.Ended).Hours()))
	cells := []string{
		r.Product,
		r.Baseline,
		r.Ended.Format(time.RFC3339),
		strconv.Itoa(ageHours),
		strconv.Itoa(r.Counts[patchspec.Missing]),
		strconv.Itoa(r.Counts[patchspec.Failed]),
		strconv.Itoa(critical),
		strings.Join(names, " "),
	}
	if r.Legacy() { // an older agent does not report the remaining columns
		return cells
	}

	cells = append(cells,
		strconv.Itoa(r.Pending),
		strconv.Itoa(r.Security.Waiting),
		strconv.Itoa(r.Security.Rejected),
		strconv.Itoa(r.Security.Pinned),
		strconv.Itoa(r.Security.Unapproved))
	if r.Snapshot != nil {
		cells = append(cells, r.Snapshot.Name, r.Snapshot.Created.Format(time.RFC3339))
	}
	return cells
}
