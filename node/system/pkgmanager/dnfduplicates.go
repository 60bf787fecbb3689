package pkgmanager

// rpm upgrades a package by installing the new version and then removing the old one. If it is
// interrupted, or the old version's %preun script fails, both stay installed. This file finds such
// leftovers, reports them in scans, and removes them.

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/lib/pkgversion"
	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
)

// findLeftoverVersions returns the old versions that an upgrade has failed to remove.
func (d *dnf) findLeftoverVersions(ctx context.Context, installed []patchspec.Package) (leftovers []patchspec.Target, _ error) {
	var superseded []patchspec.Target
	for _, p := range installed {
		if isSuperseded(p, installed) {
			superseded = append(superseded, p.Target)
		}
	}
	if len(superseded) == 0 {
		return nil, nil
	}

	// Some packages, such as kernels, are meant to have several versions. dnf's list omits those.
	duplicates, err := d.repoquery(ctx, ignoreExcludes, "--duplicates", "--disablerepo=*")
	if err != nil {
		return nil, err
	}
	for _, t := range superseded {
		if slices.ContainsFunc(duplicates, func(b build) bool { return b.Target == t }) {
			leftovers = append(leftovers, t)
		}
	}
	return leftovers, nil
}

// isSuperseded reports whether a higher version of p was installed at the same time as p, or later.
func isSuperseded(p patchspec.Package, installed []patchspec.Package) bool {
	for _, other := range installed {
		if other.Name != p.Name || other.Arch != p.Arch {
			continue
		}
		if pkgversion.RPM(other.Version, p.Version) > 0 && !other.InstalledTime.Before(p.InstalledTime) {
			return true
		}
	}
	return false
}

// markDuplicates marks the packages whose upgrade has left the old version installed.
func (d *dnf) markDuplicates(ctx context.Context, installed []patchspec.Package) error {
	old, err := d.findLeftoverVersions(ctx, installed)
	if err != nil {
		return err
	}

	for _, t := range old {
		for i, p := range installed {
			if p.SamePackage(t) {
				installed[i].Broken = "its earlier version is still installed; " +
					"if an installation cannot remove it, run: rpm -e --nopreun " + RPMLabel(t)
			}
		}
	}
	return nil
}

// repair removes what findLeftoverVersions returns. rpm does it, because "dnf remove --duplicates" may
// also change other packages.
func (d *dnf) repair(ctx context.Context, installed []patchspec.Package) error {
	old, err := d.findLeftoverVersions(ctx, installed)
	if err != nil {
		return err
	}
	if len(old) == 0 {
		return nil
	}

	labels := rpmLabels(old)
	if err := d.Do(ctx, append([]string{"rpm", "-e", "--"}, labels...)...); err != nil {
		return fmt.Errorf("cannot remove the duplicates %s: %w", textlist.Abbreviate(labels), err)
	}
	return nil
}
