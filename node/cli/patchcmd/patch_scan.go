package patchcmd

import (
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/cli/patchflags"
	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/operator/rollout"
	"fleet/node/spec/definition"
)

// "fleet patch scan" and "fleet patch plan" both have each host compare its packages with its
// baseline, which has the rules that approve patches. The first prints the resulting patch status,
// and the second what an installation would do. Neither installs anything.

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
	p.writeHostLines(p.env.Err, func(h *patching.Host) []string {
		if !planHasFailures(h) {
			return nil
		}
		return []string{"warning: the installation would fail for " + fleet.FewOf(h.Report.Plan.Fails) + "; with --strict, the exit code is 2"}
	})
	return slices.ContainsFunc(p.Sorted(), planHasFailures)
}

func planHasFailures(h *patching.Host) bool {
	return h.Report != nil && h.Report.Plan != nil && len(h.Report.Plan.Fails) > 0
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
			fmt.Fprintln(p.env.Err, "the hosts may have no affected package; with apt, they need imported advisories: see fleet cve show --help")
		}
	}
	return len(patterns) > 0
}
