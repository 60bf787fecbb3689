package agentcmd

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/operator/rollout"
	"fleet/node/operator/upgradecheck"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/spec/nodeset"
	"fleet/node/system/service"
)

// UpgradeCommand returns "fleet upgrade".
func UpgradeCommand(env *cmdenv.Env) *cli.Command {
	targetFlags := []cli.Flag{
		opt.FileList.Define("`FILE` with the new binary; repeat for each platform"),
		cmdenv.Opt.Exclude.Define("do not upgrade the hosts in `SET`", "x"),
		opt.SkipUnsupported.Define("skip the hosts that cannot install the binary, and exit with 2 if there are any"),
	}
	installFlags := []cli.Flag{
		opt.HealthyWithin.Define("roll back if the new agent does not reach the quorum within `DURATION`, 20s to 1h (default 3m)"),
		opt.WaitForCommands.Define("wait at most `DURATION` for running commands on each host, up to 1h (default 10m)"),
		opt.SignatureList.Define("`FILE` with a builder's signature; may be repeated (default: the binary's name plus .sig, if it exists)"),
		cmdenv.Opt.DryRun.Define("show the plan without upgrading"),
		cmdenv.Opt.Yes.Define("do not ask for confirmation", "y"),
	}

	return env.Leaf(&cli.Command{
		Name: "upgrade", Category: cmdenv.CategoryHost, Usage: "upgrade the fleet binary on all hosts", ArgsUsage: "--file FILE | upgrade ls",
		Description: `Checks the binary and uploads it to the voters; hosts then pass it on. Upgrades the
canaries, then the other hosts --concurrency at a time, then the voters one at a
time, leader last. The rollout stops when more than --max-errors hosts fail.

Each host waits for its running commands, and checks that the new binary reports its
version before installing it. The host rolls back automatically if the new agent
keeps exiting or does not reach the quorum within --healthy-within.

The upgrade runs the document Fleet-Upgrade and requires the SendCommand permission.
To resume, run the command again; upgraded and offline hosts are skipped. To
downgrade, pass an older binary.

A host that cannot install the binary, such as a container, stops the rollout. The
plan names such hosts. Leave them out with --exclude or --skip-unsupported.

The plan also lists the windows, associations and runbooks that the new release will
deny, each with its fix. Only a client of that release knows all of its rules, so run
the command with the new binary.

"fleet upgrade ls" shows which binaries the hosts run.

Examples:
  fleet upgrade --file ./fleet --canary 5 --concurrency 10%
  fleet upgrade --file ./fleet --canary web01,web02 --dry-run
  fleet upgrade --file ./fleet-amd64 --file ./fleet-arm64 --yes
  fleet upgrade --file ./fleet --exclude @containers
  fleet upgrade ls

Exit codes: 0 success, 1 request failed, 2 some hosts were not upgraded, 3 no quorum,
4 permission denied, 64 usage error`,
		Flags: cmdenv.Flags(targetFlags, remoterun.PhaseFlags("upgrade"), installFlags,
			cmdenv.QuietFlag(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.OptionalArg, upgradeOrList)
}

func upgradeOrList(env *cmdenv.Env, c *cli.Context) error {
	switch c.Args().First() {
	case "ls", "list", "status":
		return cmdenv.Connected(upgradeLs)(env, c)
	case "":
		return upgradeHosts(env, c)
	}
	return cmdenv.Usagef("unexpected argument %q for fleet upgrade", c.Args().First()).WithHint("fleet upgrade --file FILE, or fleet upgrade ls")
}

func upgradeHosts(env *cmdenv.Env, c *cli.Context) error {
	if err := cmdenv.CheckForm(c); err != nil {
		return err
	}
	binaries, err := readBinaries(c)
	if err != nil {
		return err
	}
	options, err := remoterun.RolloutOptions(c)
	if err != nil {
		return err
	}
	selector, err := cmdenv.AllExceptExcluded(c)
	if err != nil {
		return err
	}
	options.Selector = &selector
	options.SkipUnsupported = opt.SkipUnsupported.Get(c)

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	u, err := rollout.PlanUpgrade(c.Context, api, binaries, options)
	if err != nil {
		return err
	}

	env.Notes(u.Notes)
	showUpgrade(env, binaries, u.Plan)
	showSkipped(env, u.Skipped)
	result := upgradeResult{Upgrade: u, Report: upgradecheck.Run(c.Context, api, binaries.FeatureLevel)}
	showStandingWork(env, result.Report)

	if cmdenv.Opt.DryRun.Get(c) || u.Plan.Hosts() == 0 {
		return reportUpgrade(env, c, result, binaries.Name(), nil)
	}
	if err := result.Refusal(); err != nil {
		return err
	}
	question := fmt.Sprintf("Upgrade %s to %s?", display.Count(u.Plan.Hosts(), "host"), binaries.Name())
	if err := env.ConfirmUnlessYes(c, question); err != nil {
		return err
	}

	env.IgnoreBrokenPipe()
	err = runWithProgress(c.Context, env, api, u)
	if detached, ok := errors.AsType[*rollout.Detached](err); ok {
		env.Tellf("the hosts of this step still upgrade, even if they are offline now; follow them with: fleet command attach %s\n", detached.CommandID)
	}
	return reportUpgrade(env, c, result, binaries.Name(), err)
}

// readBinaries reads and checks --file, --signature and the time limits.
func readBinaries(c *cli.Context) (*rollout.Binaries, error) {
	paths := opt.FileList.Get(c)
	if len(paths) == 0 {
		return nil, cmdenv.Usagef("specify the new binary with --file").WithHint("fleet upgrade --file FILE, or fleet upgrade ls")
	}

	b := &rollout.Binaries{}
	signatures := opt.SignatureList.Get(c)
	for _, path := range paths {
		if err := b.Add(c.Context, path); err != nil {
			return nil, fmt.Errorf("--file: %w", err)
		}

		// Without --signature, use the signature next to each binary, if there is one.
		if !opt.SignatureList.IsSet(c) {
			if _, err := os.Stat(path + signatureSuffix); !errors.Is(err, fs.ErrNotExist) {
				signatures = append(signatures, path+signatureSuffix)
			}
		}
	}

	for _, path := range signatures {
		if err := addSignature(b, path); err != nil {
			return nil, err
		}
	}

	var err error
	b.Order.Healthy, err = readBoundedDuration(c, opt.HealthyWithin, 20*time.Second, time.Hour)
	if err != nil {
		return nil, err
	}
	b.Order.Patience, err = readBoundedDuration(c, opt.WaitForCommands, time.Second, time.Hour)
	if err != nil {
		return nil, err
	}

	_, err = upgradeorder.ParseOrder(b.Order.Parameters()) // validate it the way the hosts will
	return b, err
}

// addSignature adds the signature in a file to b. It must be for one of b's binaries.
func addSignature(b *rollout.Binaries, path string) error {
	text, err := bounded.ReadFile(path, identity.MaxFileSignature)
	if err != nil {
		return err
	}
	s, err := identity.ParseFileSignature(text)
	if err != nil {
		return fmt.Errorf("--signature %s: %w", path, err)
	}
	if b.Paths[s.Digest] == "" {
		return fleet.Errorf(fleet.Invalid, "--signature %s is for a different file, with SHA-256 %s", path, s.Digest)
	}

	b.Order.Signatures = append(b.Order.Signatures, text)
	return nil
}

// readBoundedDuration reads a duration flag and checks its range. It returns 0 if the flag is not set.
func readBoundedDuration(c *cli.Context, flag flagdef.String, least, most time.Duration) (time.Duration, error) {
	d, err := flag.Duration(c)
	if err != nil {
		return 0, err
	}
	if d != 0 && (d < least || d > most) {
		return 0, cmdenv.Usagef("invalid --%s %s: expected %s to %s", flag.Name, flag.Get(c), least, most)
	}
	return d, nil
}

// showUpgrade prints the binaries and the plan.
func showUpgrade(env *cmdenv.Env, b *rollout.Binaries, p rollout.Plan) {
	version := cmdenv.FirstOf(b.Order.Version, "unknown version (built for another platform)")
	for _, program := range b.Order.Programs {
		fmt.Fprintf(env.Err, "%s: %s, %s, %.1f MiB, SHA-256 %s\n", display.EscapeCell(b.Paths[program.Digest]), version,
			program.Platform, float64(program.Size)/(1<<20), program.Digest)
	}

	var newer []string
	for _, phase := range p.Phases {
		for _, h := range phase.Hosts {
			if hostIsNewer, known := service.NewerVersion(h.Version, b.Order.Version); known && hostIsNewer {
				newer = append(newer, h.Name)
			}
		}
	}

	remoterun.PrintPhases(env, p)
	if len(newer) > 0 {
		fmt.Fprintf(env.Err, "%s this is a downgrade for %s\n",
			env.Paint(env.ErrTTY, cmdenv.Red, "warning:"), display.EscapeCell(nodeset.Fold(newer)))
	}
}

// showSkipped prints the hosts that cannot install the binary, grouped by reason.
func showSkipped(env *cmdenv.Env, hosts []rollout.UpgradedHost) {
	byReason := map[string][]string{}
	for _, h := range hosts {
		byReason[h.Reason] = append(byReason[h.Reason], h.Name)
	}

	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		env.Say(fmt.Sprintf("%-9s %s: %s", "skipped", nodeset.Fold(byReason[reason]), reason))
	}
}

// showStandingWork prints the work that the new release will stop, and what could not be checked.
func showStandingWork(env *cmdenv.Env, r upgradecheck.Report) {
	for _, block := range r.Blocks {
		message := fmt.Sprintf("%s %s prevents the upgrade: %s", block.Type, block.Name, block.Reason)
		env.WarningLines([]fleet.Warning{{Message: message, Remedy: block.Remedy}})
	}
	for _, stop := range r.Stops {
		message := fmt.Sprintf("%s %s will stop once all voters are upgraded: %s", stop.Type, stop.Name, stop.Reason)
		env.WarningLines([]fleet.Warning{{Message: message, Remedy: stop.Remedy}})
	}
	for _, change := range r.Changes {
		message := fmt.Sprintf("%s %s will change: %s", change.Type, change.Name, change.Reason)
		env.WarningLines([]fleet.Warning{{Message: message, Remedy: change.Remedy}})
	}
	for _, unsafe := range r.Unsafe {
		message := fmt.Sprintf("%s %s stays unsafe: %s", unsafe.Type, unsafe.Name, unsafe.Reason)
		env.WarningLines([]fleet.Warning{{Message: message, Remedy: unsafe.Remedy}})
	}
	for _, gap := range r.NotChecked {
		env.WarningLines([]fleet.Warning{{Message: "not checked whether the upgrade stops " + gap.Message, Remedy: gap.Remedy}})
	}
	if len(r.Stops)+len(r.Changes)+len(r.NotChecked) == 0 {
		env.Notes([]string{"the upgrade stops no window, association or runbook"})
	}
}

// upgradeResult is what an upgrade prints as JSON.
type upgradeResult struct {
	*rollout.Upgrade
	upgradecheck.Report
}

// upgradeTally counts the hosts of an upgrade by their outcome.
type upgradeTally struct {
	upgraded   int // includes the hosts that already ran the binary
	failed     int // includes the hosts that were sent the command and have no result
	notStarted int
	offline    int
	skipped    int

	names []string // of the hosts in the upgrade's phases
}

func tallyUpgrade(u *rollout.Upgrade) upgradeTally {
	t := upgradeTally{upgraded: len(u.Done), offline: len(u.Away), skipped: len(u.Skipped)}
	for _, phase := range u.Phases {
		for _, h := range phase.Hosts {
			switch {
			case h.Status == "Success":
				t.upgraded++
			case h.Status != "" || h.CommandId != "":
				t.failed++
			default:
				t.notStarted++
			}
			t.names = append(t.names, h.Name)
		}
	}
	return t
}

// summary returns the counts as one line.
func (t upgradeTally) summary(version string) string {
	verb := "run"
	if t.upgraded == 1 {
		verb = "runs"
	}

	text := display.Count(t.upgraded, "host") + " " + verb + " " + version
	text += remoterun.CountIfAny(t.failed, "failed")
	text += remoterun.CountIfAny(t.notStarted, "not started")
	text += remoterun.CountIfAny(t.offline, "offline")
	text += remoterun.CountIfAny(t.skipped, "skipped")
	return text
}

// reportUpgrade prints the result of an upgrade that ended with runErr, and returns the command's error.
func reportUpgrade(env *cmdenv.Env, c *cli.Context, result upgradeResult, version string, runErr error) error {
	tally := tallyUpgrade(result.Upgrade)
	dryRun := cmdenv.Opt.DryRun.Get(c)
	incomplete := tally.failed+tally.offline+tally.skipped > 0

	printErr := env.Print(c, cmdenv.Result{Value: result, Names: tally.names, Table: func(w io.Writer) {
		if dryRun {
			fmt.Fprintf(w, "%s would be upgraded\n", display.Count(tally.notStarted, "host"))
			return
		}
		fmt.Fprintln(w, tally.summary(version))
	}})

	var stopped *rollout.Stopped
	switch {
	case printErr != nil:
		return printErr
	case errors.As(runErr, &stopped):
		env.Tellf("%s\nfix the cause and run the command again to resume, or leave hosts out with --exclude SET\n", display.EscapeCell(runErr.Error()))
		return cmdenv.ExitError(cmdenv.ExitSome)
	case runErr != nil:
		return runErr
	case incomplete && !dryRun:
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}
