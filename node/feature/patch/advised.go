package patch

// apt knows an update as a security fix only if a security suite has it, but Debian publishes many fixes
// only in point releases. Imported advisories list those. The agent asks the voters which fixes the
// installed packages lack, and the worker classifies the updates that contain them as security updates.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"fleet/node/command/runcmd"
	"fleet/node/feature/inventory"
	"fleet/node/lib/pkgversion"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	osv "fleet/node/spec/advisory"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
)

// adviceFor returns the value of Order.Advised. After a reboot, the voters may not be reachable yet, so a
// step continues with the answer that it got before.
func (p *Part) adviceFor(ctx context.Context, t *runcmd.Task) (*rpc.FixesResponse, error) {
	file := fmt.Sprintf("advised-%d.json", t.Number)
	return keptAnswer(t, file, func() *rpc.FixesResponse { return p.askMissingFixes(ctx) })
}

// askMissingFixes returns nil if the host does not use apt.
func (p *Part) askMissingFixes(ctx context.Context) *rpc.FixesResponse {
	tools := &pkgtool.Tools{Root: p.root}
	osRelease := pkgtool.ReadRelease(tools.Path("/etc/os-release"))
	release := osv.ReleaseOf(osRelease["ID"], osRelease["VERSION_ID"])
	if release.Manager() != "dpkg" {
		return nil
	}
	installed, err := installedSources(tools.Path("/"))
	if err != nil {
		return &rpc.FixesResponse{Problem: err.Error()}
	}

	// Every scan asks, so it waits for a leader election only if it expects advisories.
	attempts := 2
	if saved, err := Load(p.dir()); err == nil && saved.AdvisoriesImported {
		attempts = voterAttempts
	}

	req := &rpc.MissingFixesRequest{Release: string(release), Installed: installed}
	for attempt := 1; ; attempt++ {
		resp, _, err := rpc.CallAgreeingVoters(ctx, rpc.MethodMissingFixes, p.host.RPC(), p.host.Voters(), p.host.Trust().K, req)
		if err == nil {
			return resp
		}
		if attempt == attempts || !sleep.For(ctx, voterRetry) {
			return &rpc.FixesResponse{Problem: "cannot ask the voters: " + err.Error()}
		}
	}
}

// installedSources returns the oldest installed version of each source package.
func installedSources(root string) (all []rpc.SourceVersion, _ error) {
	installed, err := inventory.Debs(root)
	if err != nil {
		return nil, err
	}

	oldest := map[string]string{}
	for _, pkg := range installed {
		source, version := pkg.Package().Upstream()
		if pkgversion.Deb(version, cmp.Or(oldest[source], version)) <= 0 {
			oldest[source] = version
		}
	}

	for _, source := range slices.Sorted(maps.Keys(oldest)) {
		all = append(all, rpc.SourceVersion{Source: source, Version: oldest[source]})
	}
	return all, nil
}

// addAdvisedFixes classifies the updates that contain a fix of Order.Advised as security updates.
func (w *worker) addAdvisedFixes(found *patchscan.Found) error {
	advised := w.order.Advised
	if advised == nil {
		return nil
	}
	if advised.Problem == "" || advised.Imported {
		w.saved.AdvisoriesImported = advised.Imported
	}
	if len(advised.Fixes) == 0 {
		return nil
	}

	installed, err := inventory.Debs(w.tools.Path("/"))
	if err != nil {
		return err
	}
	upgradable, _ := groupBySource(installed, found)

	for _, fix := range advised.Fixes {
		for _, pkg := range upgradable[fix.Source] {
			target := patchspec.Target{Name: pkg.Name, Arch: pkg.Architecture, Version: pkg.FullVersion}
			found.AddAdvisedFix(target, binaryVersion(found, &pkg, fix.Fixed))
		}
	}
	return nil
}

// doubtAboutAdvice returns why a scan that has decided on its patches may have overlooked a fix, or "". A
// fleet that imports no advisories loses nothing if its voters do not answer.
func (w *worker) doubtAboutAdvice() string {
	advised := w.order.Advised
	if advised == nil || advised.Problem == "" || !w.saved.AdvisoriesImported {
		return ""
	}

	text := "fixes that only imported advisories identify may be missing from this scan: " + advised.Problem
	mayBeFix := func(p patchspec.Patch) bool { return p.Reason == patchspec.UnapprovedReason && !p.Security() }
	if !slices.ContainsFunc(w.report.Patches, mayBeFix) {
		return ""
	}
	if w.report.Counts[patchspec.Missing] > 0 { // the host is non-compliant in any case
		w.note("%s", text)
		return ""
	}
	return text
}
