package pkgmanager

// A kernel's deb has its version in its name, so apt never upgrades it. A metapackage, such as
// linux-image-amd64, depends on the newest one. A host without that package is offered no kernel, and
// so looks patched. This file reports its newer kernel as an update that cannot be installed.

import (
	"context"
	"slices"
	"strings"

	"fleet/node/lib/pkgversion"
	osv "fleet/node/spec/advisory"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
)

// A kernelLine is the kernels that succeed each other: those of one flavor and series, such as 6.1.
type kernelLine struct{ flavor, series string }

// lineOf returns the line of a kernel, given its release as in "uname -r".
func lineOf(release string) kernelLine {
	flavor, version := pkgversion.Kernel(release)
	major, rest, _ := strings.Cut(version, ".")
	minor, _, _ := strings.Cut(rest, ".")
	return kernelLine{flavor: flavor, series: major + "." + minor}
}

// includes reports whether a package is the image of a kernel in this line.
func (line kernelLine) includes(name string) bool {
	release := osv.DebImageRelease(name)
	return release != "" && lineOf(release) == line
}

// addOrphanedKernel adds the successor of the running kernel to f, unless a metapackage would install it.
func (a *apt) addOrphanedKernel(ctx context.Context, f *patchscan.Found, lists map[string]*aptList) error {
	line := lineOf(pkgtool.ReadLine(a.Path("/proc/sys/kernel/osrelease")))
	images := slices.DeleteFunc(slices.Clone(f.Packages), func(p patchspec.Package) bool { return !line.includes(p.Name) })
	if len(images) == 0 {
		return nil // a container, or a kernel that is not packaged in this way
	}
	if has, err := a.hasMetapackage(ctx, f.Packages, line.flavor); has || err != nil {
		return err
	}

	installed := slices.MaxFunc(images, func(a, b patchspec.Package) int { return f.Compare(a.Version, b.Version) })
	offered, err := a.offeredKernels(ctx, line, installed.Arch)
	if err != nil {
		return err
	}
	addNewestKernel(f, &installed, offered, lists)
	return nil
}

// hasMetapackage reports whether one of the installed packages is a metapackage for a flavor of kernel.
func (a *apt) hasMetapackage(ctx context.Context, installed []patchspec.Package, flavor string) (bool, error) {
	var metapackages []string
	for _, p := range installed {
		if osv.IsDebKernelMetapackage(p.Name) {
			metapackages = append(metapackages, p.Name+":"+p.Arch)
		}
	}
	if len(metapackages) == 0 {
		return false, nil
	}

	depends, err := a.Read(ctx, append([]string{"dpkg-query", "-W", "-f", `${Depends}\n`}, metapackages...)...)
	isImageOfFlavor := func(word string) bool {
		release := osv.DebImageRelease(strings.TrimSuffix(word, ","))
		return release != "" && lineOf(release).flavor == flavor
	}
	return slices.ContainsFunc(strings.Fields(depends), isImageOfFlavor), err
}

// offeredKernels returns the policy of each kernel in a line that apt knows.
func (a *apt) offeredKernels(ctx context.Context, line kernelLine, arch string) ([]policy, error) {
	names, err := a.Read(ctx, "apt-cache", "pkgnames", "linux-image-")
	if err != nil {
		return nil, err
	}

	args := []string{"apt-cache", "policy"}
	for name := range strings.FieldsSeq(names) {
		if line.includes(name) {
			args = append(args, name+":"+arch)
		}
	}
	out, err := a.Read(ctx, args...)
	return parsePolicy(out), err
}

// addNewestKernel adds the newest of the offered kernels as an update of the installed one. It prefers
// one that is a security fix.
func addNewestKernel(f *patchscan.Found, installed *patchspec.Package, offered []policy, lists map[string]*aptList) {
	id := installed.ID()
	var newest, newestFix patchscan.Update
	isNewer := func(version string, than patchscan.Update) bool {
		return than.Version == "" || f.Compare(version, than.Version) > 0
	}

	for _, p := range offered {
		if p.name == installed.Name || osv.IsUnsignedImage(p.name) != osv.IsUnsignedImage(installed.Name) {
			continue
		}
		for _, v := range p.versions {
			if f.Compare(v.version, installed.Version) <= 0 {
				continue
			}

			const pinned = false
			sources, securityList := v.registerInLists(id, lists, pinned)
			target := patchspec.Target{Name: p.name, Arch: installed.Arch, Version: v.version}
			update := patchscan.Update{Target: target, Sources: sources, Hold: patchspec.NoMetapackageReason}
			if isNewer(v.version, newest) {
				newest = update
			}
			if securityList != nil && isNewer(v.version, newestFix) {
				newestFix = update
			}
		}
	}

	switch {
	case newestFix.Version != "":
		f.Updates[id] = append(f.Updates[id], newestFix)
		f.Fixes[id] = append(f.Fixes[id], patchscan.Fix{Name: newestFix.Name, Version: newestFix.Version, Classification: patchspec.SecurityClass})
	case newest.Version != "":
		f.Updates[id] = append(f.Updates[id], newest)
	}
}
