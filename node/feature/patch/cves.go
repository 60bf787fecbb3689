package patch

// An operator can ask to install the fix for a CVE or an advisory. An rpm repository lists the
// versions that fix each one, but apt's indexes do not. On a host with apt, the agent therefore asks
// the voters, which hold imported advisory data, and passes the answer to the worker process in
// Order.Fixes.
//
// That data names source packages, such as openssl, but a host installs binary packages, such as
// libssl3. The worker translates each fix into versions of its binary packages, and from then on
// treats it like an advisory of an rpm repository.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/feature/inventory"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	osv "fleet/node/spec/advisory"
	"fleet/node/spec/definition"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
)

// A question to the voters is repeated for long enough to outlast a leader election.
const (
	voterAttempts = 10
	voterRetry    = 2 * time.Second
)

// askFixes returns the fixes for the CVEs and advisories among only, the names that the order
// installs. It returns nil if there are no such names, or the host does not use apt.
func (p *Part) askFixes(ctx context.Context, t *runcmd.Task, only []string) (*rpc.FixesResponse, error) {
	osRelease := pkgtool.ReadRelease("/etc/os-release")
	release := osv.ReleaseOf(osRelease["ID"], osRelease["VERSION_ID"])
	advisories := slices.DeleteFunc(slices.Clone(only), func(name string) bool { return !definition.NamesAdvisory(name) })
	if len(advisories) == 0 || release.Manager() != "dpkg" {
		return nil, nil
	}

	req := &rpc.FixesRequest{Release: string(release), Patterns: advisories}
	return keptAnswer(t, fmt.Sprintf("fixes-%d.json", t.Number), func() *rpc.FixesResponse { return p.fetchFixes(ctx, req) })
}

// keptAnswer returns the result of ask, and keeps it in a file of the task, so that the step continues
// with the same fixes after a reboot.
func keptAnswer(t *runcmd.Task, file string, ask func() *rpc.FixesResponse) (*rpc.FixesResponse, error) {
	if saved, err := t.Dir.ReadFile(file); err == nil {
		var fixes *rpc.FixesResponse
		if err := json.Unmarshal(saved, &fixes); err == nil {
			return fixes, nil
		}
	}

	fixes := ask()
	if fixes == nil {
		return nil, nil
	}
	encoded, err := json.Marshal(fixes)
	if err != nil {
		return nil, err
	}
	return fixes, t.Dir.WriteFile(file, encoded, 0o600)
}

// fetchFixes asks the voters, with retries. If they give no agreed answer, the response's Problem
// explains why.
func (p *Part) fetchFixes(ctx context.Context, req *rpc.FixesRequest) *rpc.FixesResponse {
	for attempt := 1; ; attempt++ {
		resp, _, err := rpc.CallAgreeingVoters(ctx, rpc.MethodFixes, p.host.RPC(), p.host.Voters(), p.host.Trust().K, req)
		if err == nil {
			return resp
		}

		failure := &rpc.FixesResponse{Problem: "cannot ask the voters for advisory data: " + err.Error()}
		if attempt == voterAttempts {
			return failure
		}
		if !sleep.For(ctx, voterRetry) {
			return failure
		}
	}
}

var (
	rebuildSuffix = lazyregexp.New(`\+b[0-9]+$`)            // Debian's mark of a rebuild from the same source
	ubuntuKernel  = lazyregexp.New(`^([0-9.]+)-([0-9]+)\.`) // captures 5.15.0 and 91 in 5.15.0-91.101
)

// addCVEFixes adds Order.Fixes to found.Fixes, once for each installed binary package. For a CVE
// that no upgrade can fix on this host, it records the reason in w.unfixable.
func (w *worker) addCVEFixes(found *patchscan.Found) error {
	if w.order.Fixes == nil || len(w.order.Fixes.Fixes) == 0 {
		return nil
	}
	if w.order.Fixes.Problem != "" {
		w.note("%s", w.order.Fixes.Problem)
	}

	w.unfixable = map[string]string{}
	installed, err := inventory.Debs(w.tools.Path("/"))
	if err != nil {
		return err
	}
	upgradable, newestKernels := groupBySource(installed, found)

	for _, fix := range w.order.Fixes.Fixes {
		packages := upgradable[fix.Source]
		kernelVersion := newestKernels[fix.Source]
		sourceInstalled := len(packages) > 0 || kernelVersion != ""
		kernelWithoutMetapackage := len(packages) == 0 && kernelVersion != ""

		switch {
		case sourceInstalled && fix.Fixed == "":
			w.unfixable[fix.ID] = fmt.Sprintf("%s has no fix for %s yet", fix.Source, fix.ID)
		case kernelWithoutMetapackage && found.Compare(kernelVersion, fix.Fixed) < 0:
			w.unfixable[fix.ID] = fix.ID + " needs a newer kernel: install a metapackage such as linux-image-amd64 or linux-image-generic"
		default:
			for _, pkg := range packages {
				id := patchspec.Target{Name: pkg.Name, Arch: pkg.Architecture}.ID()
				found.Fixes[id] = append(found.Fixes[id], patchscan.Fix{
					Name:           pkg.Name,
					Version:        binaryVersion(found, &pkg, fix.Fixed),
					Classification: patchspec.SecurityClass,
					IDs:            []string{fix.ID},
				})
			}
		}
	}
	return nil
}

// groupBySource returns, by the name of the source package, the packages that an upgrade can fix,
// and the version of the newest installed kernel.
func groupBySource(
	installed []inventoryspec.Application, found *patchscan.Found,
) (upgradable map[string][]inventoryspec.Application, newestKernels map[string]string) {
	upgradable = map[string][]inventoryspec.Application{}
	newestKernels = map[string]string{}
	for _, pkg := range installed {
		sourceName, sourceVersion := pkg.Package().Upstream()
		if osv.IsImage(pkg.Name) {
			newest := newestKernels[sourceName]
			if newest == "" || found.Compare(sourceVersion, newest) > 0 {
				newestKernels[sourceName] = sourceVersion
			}
		}

		// A kernel package has its version in its name, so a fixed kernel is a different package.
		// Only upgrading a metapackage, which depends on the newest kernel, installs it.
		if osv.IsDebKernelMetapackage(pkg.Name) || !osv.IsDebKernel(sourceName) {
			upgradable[sourceName] = append(upgradable[sourceName], pkg)
		}
	}
	return upgradable, newestKernels
}

// binaryVersion returns the version of pkg from which it counts as fixed, given the version of
// its source that has the fix. A binary package need not be numbered like its source, so the
// result is inferred from how the two installed versions relate.
func binaryVersion(found *patchscan.Found, pkg *inventoryspec.Application, fixedSource string) string {
	_, installedSource := pkg.Package().Upstream()
	installedBinary := rebuildSuffix.ReplaceAllString(pkg.FullVersion, "")

	// Some of Ubuntu's metapackages use only dots: 5.15.0.91.88 installs the kernel 5.15.0-91.101.
	// A fix in that kernel therefore needs at least 5.15.0.91.
	if osv.IsDebKernelMetapackage(pkg.Name) && !strings.Contains(installedBinary, "-") {
		if m := ubuntuKernel.FindStringSubmatch(fixedSource); m != nil {
			return m[1] + "." + m[2]
		}
	}

	if found.Compare(installedSource, fixedSource) >= 0 {
		return pkg.FullVersion // the fix is already installed
	}
	if installedBinary == installedSource {
		return fixedSource // the usual case
	}

	// The binary version can embed the source version. telnet 0.17+2.4-2 is built from inetutils
	// 2:2.4-2, so a fix in 2:2.4-3 needs telnet 0.17+2.4-3.
	embedded := patchspec.WithoutEpoch(installedSource)
	if strings.Contains(installedBinary, embedded) {
		return strings.Replace(installedBinary, embedded, patchspec.WithoutEpoch(fixedSource), 1)
	}

	// The versions are unrelated, so any update counts as the fix. The suffix gives a version just
	// above the installed one: 1.02-2A sorts before 1.02-2ubuntu1 and 1.02-2+deb12u1.
	return pkg.FullVersion + "A"
}

// checkAdvisory is called for a CVE or advisory that matches no package. That usually means that
// the host is not affected. It returns an error if the cause is instead that there is no fix to
// install, or no data to match against.
func (w *worker) checkAdvisory(name string) error {
	for _, id := range slices.Sorted(maps.Keys(w.unfixable)) {
		if definition.Fits(name, []string{id}) {
			return errors.New(w.unfixable[id])
		}
	}

	const noIDs = "matches nothing: this host's sources have no CVE or advisory IDs, so name the package"
	if fixes := w.order.Fixes; fixes != nil {
		matchesName := func(fix rpc.Fix) bool { return definition.Fits(name, []string{fix.ID}) }
		if slices.ContainsFunc(fixes.Fixes, matchesName) {
			return nil // the voters know it, and this host has no affected package
		}
		return fmt.Errorf("%s %s; %s", name, noIDs, cmp.Or(fixes.Problem, "the imported advisory data does not list it"))
	}
	if definition.UsesApt(w.baseline.OperatingSystem) || !w.found.Classifies() {
		return fmt.Errorf("%s %s", name, noIDs)
	}
	return nil
}
