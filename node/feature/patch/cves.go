package patch

// apt's indexes name no CVEs. For an order that does, the agent asks the voters for the fixed
// versions, and the worker treats them like the advisories of an rpm repository.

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
	"fleet/node/fleet"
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

// askFixes returns nil unless the order names advisories on a host with apt.
func (p *Part) askFixes(ctx context.Context, t *runcmd.Task, only []string) (resp *rpc.FixesResponse, _ error) {
	r := pkgtool.ReadRelease("/etc/os-release")
	release := osv.ReleaseOf(r["ID"], r["VERSION_ID"])
	advisories := slices.DeleteFunc(slices.Clone(only), func(name string) bool { return !definition.NamesAdvisory(name) })
	if len(advisories) == 0 || release.Manager() != "dpkg" {
		return nil, nil
	}

	file := fmt.Sprintf("fixes-%d.json", t.Number) // after a reboot, the step continues with the same ones
	if b, err := t.Dir.ReadFile(file); err == nil && json.Unmarshal(b, &resp) == nil {
		return resp, nil
	}

	req := &rpc.FixesRequest{Release: string(release), Patterns: advisories}
	for attempt := 1; resp == nil; attempt++ {
		answer, _, err := rpc.CallAgreeingVoters(ctx, rpc.MethodFixes, p.host.RPC(), p.host.Voters(), p.host.Trust().K, req)
		switch {
		case err == nil:
			resp = answer
		case fleet.UnknownMethod.In(err):
			return nil, nil // the voters run an older release
		case attempt == voterAttempts || !sleep.For(ctx, voterRetry):
			resp = &rpc.FixesResponse{Problem: "cannot ask the voters for advisory data: " + err.Error()}
		}
	}

	b, err := json.Marshal(resp)
	if err != nil {
		return nil, err
	}
	return resp, t.Dir.WriteFile(file, b, 0o600)
}

var (
	kernelMetapackage = lazyregexp.New(`^linux-image-[a-z]`)    // linux-image-amd64, but not linux-image-6.1.0-18-amd64
	rebuildSuffix     = lazyregexp.New(`\+b[0-9]+$`)            // Debian's mark of a rebuild from the same source
	ubuntuKernel      = lazyregexp.New(`^([0-9.]+)-([0-9]+)\.`) // captures 5.15.0 and 91 in 5.15.0-91.101
)

// addCVEFixes adds the fixes of Order.Fixes to the installed packages, and finds those that cannot be fixed.
func (w *worker) addCVEFixes(f *patchscan.Found) error {
	if w.o.Fixes == nil || len(w.o.Fixes.Fixes) == 0 {
		return nil
	}
	if w.o.Fixes.Problem != "" {
		w.note("%s", w.o.Fixes.Problem)
	}

	installed, err := inventory.Debs(w.tools.Path("/"))
	bySource, kernels := groupBySource(installed, f)

	w.unfixable = map[string]string{}
	for _, x := range w.o.Fixes.Fixes {
		packages := bySource[x.Source]
		kernel := kernels[x.Source]
		present := len(packages) > 0 || kernel != ""
		bareKernel := len(packages) == 0 && kernel != ""
		switch {
		case present && x.Fixed == "":
			w.unfixable[x.ID] = fmt.Sprintf("%s has no fix for %s yet", x.Source, x.ID)
		case bareKernel && f.Compare(kernel, x.Fixed) < 0:
			w.unfixable[x.ID] = x.ID + " needs a newer kernel: install a metapackage such as linux-image-amd64 or linux-image-generic"
		default:
			for _, a := range packages {
				id := patchspec.Target{Name: a.Name, Arch: a.Architecture}.ID()
				f.Fixes[id] = append(f.Fixes[id], patchscan.Fix{
					Name:           a.Name,
					Version:        binaryVersion(f, &a, x.Fixed),
					Classification: patchspec.SecurityClass,
					IDs:            []string{x.ID},
				})
			}
		}
	}
	return err
}

// groupBySource returns, by source package, the packages that an upgrade can fix, and the
// version of the newest installed kernel.
func groupBySource(installed []inventoryspec.Application, f *patchscan.Found) (bySource map[string][]inventoryspec.Application, kernels map[string]string) {
	bySource = map[string][]inventoryspec.Application{}
	kernels = map[string]string{}
	for _, a := range installed {
		source, version := a.Package().Upstream()
		if osv.IsImage(a.Name) {
			if newest := kernels[source]; newest == "" || f.Compare(version, newest) > 0 {
				kernels[source] = version
			}
		}

		// A fixed kernel is a package with a new name, which only upgrading a metapackage installs.
		metapackage := kernelMetapackage.MatchString(a.Name) && !strings.HasPrefix(a.Name, "linux-image-unsigned-")
		if metapackage || !osv.IsDebKernel(source) {
			bySource[source] = append(bySource[source], a)
		}
	}
	return bySource, kernels
}

// binaryVersion returns the first version of a package that is built from the fixed source.
func binaryVersion(f *patchscan.Found, a *inventoryspec.Application, fixed string) string {
	_, source := a.Package().Upstream()
	version := rebuildSuffix.ReplaceAllString(a.FullVersion, "")

	// Ubuntu's metapackage 5.15.0.91.88 has the kernel 5.15.0-91.101.
	if kernelMetapackage.MatchString(a.Name) && !strings.Contains(version, "-") {
		if m := ubuntuKernel.FindStringSubmatch(fixed); m != nil {
			return m[1] + "." + m[2]
		}
	}

	switch {
	case f.Compare(source, fixed) >= 0:
		return a.FullVersion
	case version == source:
		return fixed
	case strings.Contains(version, patchspec.WithoutEpoch(source)):
		return strings.Replace(version, patchspec.WithoutEpoch(source), patchspec.WithoutEpoch(fixed), 1)
	}
	// The versions are unrelated, so any update counts. "A" sorts before "ubuntu1" and "+deb12u1".
	return a.FullVersion + "A"
}

// checkAdvisory fails if a CVE or advisory that matches no package may affect the host nevertheless.
func (w *worker) checkAdvisory(name string) error {
	for _, id := range slices.Sorted(maps.Keys(w.unfixable)) {
		if definition.Fits(name, []string{id}) {
			return errors.New(w.unfixable[id])
		}
	}

	const noIDs = "matches nothing: this host's sources have no CVE or advisory IDs, so name the package"
	if fixes := w.o.Fixes; fixes != nil {
		if slices.ContainsFunc(fixes.Fixes, func(x rpc.Fix) bool { return definition.Fits(name, []string{x.ID}) }) {
			return nil // the voters know it, and this host has no affected package
		}
		return fmt.Errorf("%s %s; %s", name, noIDs, cmp.Or(fixes.Problem, "the imported advisory data does not list it"))
	}
	if definition.UsesApt(w.baseline.OperatingSystem) || !w.found.Classifies() {
		return fmt.Errorf("%s %s", name, noIDs)
	}
	return nil
}
