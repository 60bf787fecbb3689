package patch

// One failure often causes others: if a kernel's script fills /boot, every package that depends on
// the kernel fails too. This file keeps the cause in the report, and lets the headline name it.

import (
	"slices"

	"fleet/node/spec/patchspec"
)

// explainBrokenDependencies records why a transaction left packages broken that are in the plan,
// but are not patches themselves. A new kernel usually is such a package.
func (w *worker) explainBrokenDependencies(packages []patchspec.Package, installErr, repairErr error) {
	if w.report.Plan == nil {
		return // an older release started the run
	}
	for _, p := range packages {
		unexplained := p.Broken != "" && w.failures[p.ID()] == ""
		if unexplained && w.report.Plan.Changes(p.ID()) {
			w.failures[p.ID()] = packageError(p.ID(), installErr, repairErr)
		}
	}
}

// assessDamage returns the state in which a failure has left the package with the given ID.
func assessDamage(packages []patchspec.Package, id string) patchspec.Damage {
	i := slices.IndexFunc(packages, func(p patchspec.Package) bool { return p.Broken != "" && p.ID() == id })
	switch {
	case i < 0:
		return patchspec.Undamaged
	case packages[i].Broken == patchspec.Unpacked:
		return patchspec.LeftUnconfigured
	case bootCritical(packages[i].Name):
		return patchspec.LeftBootAtRisk
	}
	return patchspec.LeftBroken
}
