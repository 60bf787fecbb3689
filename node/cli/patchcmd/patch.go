package patchcmd

import (
	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/patchflags"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/operator/targets"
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

// planFlags select the patches, and limit what a host may do to install them.
func planFlags() []cli.Flag {
	return []cli.Flag{
		patchflags.Opt.Only.Define("select only packages, advisories or CVEs that match `PATTERN`, regardless of the baseline; comma-separated"),
		patchflags.Opt.Like.Define("select the package versions that the hosts in `SET` have; nothing is downgraded"),
		patchflags.Opt.Baseline.Define("use the baseline `NAME` instead of each host's own"),
		patchflags.Opt.AllowRemove.Define("allow removing packages that match `PATTERN` if an update conflicts with them; comma-separated"),
		patchflags.Opt.Reboot.Default("if-needed").Define("reboot hosts `WHEN`: if-needed or never (default if-needed)"),
	}
}

// withCommonFlags adds the flags for host selection, output and the connection to groups of flags.
func withCommonFlags(groups ...[]cli.Flag) []cli.Flag {
	return cmdenv.Flags(cmdenv.SelectFlags(), cmdenv.Flags(groups...), cmdenv.OutputFlag(), cmdenv.ClientFlags())
}

// PatchCommand returns "fleet patch".
func PatchCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.OneOf(byHost, byPatch), "patch status --by")
	strictFlag := []cli.Flag{
		opt.Strict.Define("exit with 2 if the installation would fail a patch, such as an unavailable version"),
	}
	startFlags := []cli.Flag{
		remoterun.Opt.Detach.Define("print the ID of the rollout and do not wait for the hosts"),
		cmdenv.Opt.Yes.Define("do not ask for confirmation", "y"),
	}

	return &cli.Command{
		Name: "patch", Aliases: []string{"patches"}, Category: cmdenv.CategoryNouns, Usage: "scan for and install operating system patches",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "status", Aliases: []string{"ls", "list"}, ArgsUsage: "[SET]", Usage: "show which hosts are not patched, and why",
				Description: `Shows the result of each host's last scan or installation, without contacting it.
A host is unknown if it was never scanned, is offline, has changed since the scan, or
its package sources lack data that its baseline needs. The exit code does not depend
on the result; for that, use "fleet compliance --patches --strict".

The table groups hosts by why they are not patched, and CSV has a record for each host.
With --by patch, both list the missing patches instead.

Examples:
  fleet patch status
  fleet patch status --by patch -o csv > missing.csv
  fleet patch status --label env=prod --max-age 7d
  fleet patch status --at 2026-11-30 -o csv` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.SelectFlags(), []cli.Flag{
					cmdenv.AtFlag(env),
					cmdenv.MaxAgeFlag(),
					opt.By.Define("list a table or CSV by `WHAT`: host or patch"),
				}, cmdenv.RowsFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OptionalArg, patchStatus),
			env.Leaf(&cli.Command{
				Name: "scan", ArgsUsage: "[SET]", Usage: "scan hosts for missing patches",
				Description: `Compares the package lists of each host's own mirrors with its baseline (see "fleet
baseline --help"). Nothing is installed. Without a SET, all hosts are scanned.
The exit code is 2 if any host is unknown.

Examples:
  fleet patch scan
  fleet patch scan 'web[01-20]'
  fleet patch scan --label zone=isolated --via gateway1` + patchExits,
				Flags: withCommonFlags(patchSourceFlags(), cmdenv.QuietFlag()),
			}, cmdenv.OptionalArg, patchScan),
			env.Leaf(&cli.Command{
				Name: "plan", ArgsUsage: "[SET]", Usage: "preview what \"fleet patch install\" would do",
				Description: `Scans the hosts and lists every upgrade, new package, removal and expected reboot.
With --baseline, --only, --like, --snapshot or --allow-remove, their patch status is
not updated.

Examples:
  fleet patch plan --label env=prod
  fleet patch plan --all --only openssl` + patchExits,
				Flags: withCommonFlags(planFlags(), remoterun.PhaseFlags("patch"), patchSourceFlags(), strictFlag, cmdenv.QuietFlag()),
			}, cmdenv.OptionalArg, patchPlan),
			env.Leaf(&cli.Command{
				Name: "install", ArgsUsage: "SET", Usage: "install missing patches, starting with canaries",
				Description: `Patches the canaries, then the other hosts --concurrency at a time, then the voters
one at a time, leader last. The first host to get any version is a canary for it.
Hosts with the same "cluster" label go one at a time, and wait while patching has left
one of them down, failed or drained. The rollout stops when more than --max-errors hosts
fail. A host also fails if a service that was running before is not running afterwards.

Each host plans as "fleet patch plan" does, and installs, removes and reboots only as
planned. Existing configuration files are kept, and new ones are listed for merging.

Use --before to take a host out of service and --after to put it back. A host stays
drained while its services, packages or --health script are not in order, or while
someone else holds it; see "fleet node release".

The voters run the rollout, so it continues if this client is disconnected. No host
starts after Ctrl-C, after "fleet window stop ID", or after 24 hours. With --request,
the voters run it once the approvers of that role agree.

A timeout or cancellation takes effect after the running package transaction.

To resume a rollout, run the command again; installed patches are skipped.

Examples:
  fleet patch install --label env=prod --canary 2
  fleet patch install --label env=prod --like @staging --via gateway1
  fleet patch install web1 --only openssl --reboot never
  fleet patch install --all --before ./drain.sh --after ./undrain.sh --yes
  fleet patch install --label env=prod --detach` + patchExits,
				Flags: withCommonFlags(planFlags(), remoterun.PhaseFlags("patch"), installFlags(), startFlags,
					remoterun.RequestRoleFlags(), patchSourceFlags(), cmdenv.QuietFlag()),
			}, cmdenv.OptionalArg, patchInstall),
			patchReportCommand(env), patchUndoCommand(env), patchReleaseCommand(env),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "HOST", Usage: "show the patches of one host",
				Description: "Example:\n  fleet patch show web1" + cmdenv.RequestExits,
				Flags:       cmdenv.Flags(cmdenv.OutputFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OneArg, cmdenv.Connected(patchShow)),
			env.Leaf(&cli.Command{
				Name: "history", ArgsUsage: "[SET]", Usage: "list installations and scans, newest first",
				Description: `With --packages, lists the packages that installations changed in the last year.
Changes by other tools appear after the host's next scan, with the command "outside".

Examples:
  fleet patch history
  fleet patch history web1 --packages
  fleet patch history --packages --since 30d -o csv` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.Limit.Default(20).Define("print at most `N` rows (default 20 commands, or all packages)"),
					opt.Packages.Define("list changed packages, with versions, operator and reboot"),
					opt.Since.Define("with --packages, list only changes since `WHEN`: 2026-11-30, 12h or 30d (UTC)"),
				}, cmdenv.RowsFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OptionalArg, cmdenv.Connected(patchHistory)),
		},
	}
}

// A patchView is the state of one "fleet patch" command: the selected hosts with their results, and
// the means to update and print them.
type patchView struct {
	*patching.Set // the hosts, with methods such as Scan, Load and Sorted

	env *cmdenv.Env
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

	if err := cmdenv.SelectArgument(c); err != nil {
		return nil, err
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
