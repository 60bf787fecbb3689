package pkgmanager

// This file converts the transaction that dnf, yum or zypper proposes into the steps of a plan. A row
// such as "upgrade app to 2.0, replacing oldapp 1.0" gives two steps: an upgrade of app from its
// installed version, and a removal of oldapp with the reason "replaced by app".

import (
	"fmt"

	"fleet/node/lib/pkgversion"
	"fleet/node/spec/patchspec"
)

// tableRow is a package in a transaction table.
type tableRow struct {
	patchspec.Target
	action   string
	replaces []patchspec.Target
}

// installedVersions returns the installed versions of the row's package, and the newest of them.
func (r *tableRow) installedVersions(installed []patchspec.Package) (all []patchspec.Target, newest patchspec.Target) {
	for _, p := range installed {
		if !p.SamePackage(r.Target) {
			continue
		}
		all = append(all, p.Target)
		if newest.Name == "" || pkgversion.RPM(p.Version, newest.Version) > 0 {
			newest = p.Target
		}
	}
	return all, newest
}

// tableSteps converts rows to steps. A row does not show the version that it upgrades or
// downgrades, so that is looked up in installed, and added to the row's replaces. The removals come last.
func tableSteps(rows []tableRow, installed []patchspec.Package) (steps []patchspec.Step, err error) {
	gone := map[patchspec.Target]bool{} // the old versions that already have a step
	for i := range rows {
		r := &rows[i]
		var from patchspec.Target
		if r.action == patchspec.Upgrade || r.action == patchspec.Downgrade {
			versions, newest := r.installedVersions(installed)
			if newest.Name == "" {
				return nil, fmt.Errorf("the transaction would %s %s, which is not installed", r.action, r.ID())
			}

			// This step replaces the newest version. removalSteps finds any others in r.replaces.
			from = newest
			gone[from] = true
			r.replaces = append(r.replaces, versions...)
		}
		if r.action != patchspec.Remove {
			steps = append(steps, patchspec.NewStep(r.ID(), from.Version, r.Version, pkgversion.RPM))
		}
	}
	return append(steps, removalSteps(rows, gone)...), nil
}

// removalSteps returns one step for each version that rows remove or replace. It skips the
// versions in gone, and adds the others to it.
func removalSteps(rows []tableRow, gone map[patchspec.Target]bool) (steps []patchspec.Step) {
	remove := func(t patchspec.Target, reason string) {
		if !gone[t] {
			gone[t] = true
			steps = append(steps, patchspec.Step{Action: patchspec.Remove, Name: t.ID(), From: t.Version, Reason: reason})
		}
	}

	// Replacements come first, because a removal without a reason needs the operator's consent.
	for _, r := range rows {
		for _, t := range r.replaces {
			remove(t, "replaced by "+r.Name)
		}
	}
	for _, r := range rows {
		switch {
		case r.action != patchspec.Remove:
			continue
		case addsNewerVersion(rows, r.Target):
			// A kernel is installed beside its older versions, of which only a limited number are kept.
			remove(r.Target, oldKernelReason)
		default:
			const noReason = ""
			remove(r.Target, noReason)
		}
	}
	return steps
}

// addsNewerVersion reports whether a row installs a later version of a package beside the old one.
func addsNewerVersion(rows []tableRow, old patchspec.Target) bool {
	for _, r := range rows {
		if r.action == patchspec.Add && r.SamePackage(old) && pkgversion.RPM(r.Version, old.Version) > 0 {
			return true
		}
	}
	return false
}
