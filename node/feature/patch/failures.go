package patch

// One failure often causes others: if a kernel's script fills /boot, every package that depends on
// the kernel fails too. This file keeps the cause in the report, and lets the headline name it.

import (
	"slices"
	"strings"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
)

// explainBrokenDependencies records why a transaction left packages broken that are in the plan,
// but are not patches themselves. A new kernel usually is such a package.
func (w *worker) explainBrokenDependencies(attempt *installAttempt) {
	if w.report.Plan == nil {
		return // an older release started the run
	}
	for _, p := range attempt.packages {
		unexplained := p.Broken != "" && w.failures[p.ID()] == ""
		if unexplained && w.report.Plan.Changes(p.ID()) {
			w.failures[p.ID()] = attempt.explain(p.ID())
		}
	}
}

// withScriptMessage adds to a reason what the failed script of the package with the given ID printed in
// a transaction's output, unless the package manager's error has included that.
func withScriptMessage(reason, id, output string) string {
	name, _ := patchspec.SplitID(id)
	message := pkgmanager.ScriptMessage(output, name)
	if message == "" || strings.Contains(reason, message) {
		return reason
	}
	return reason + " (its output: " + message + ")"
}

// explain returns why a failed attempt did not install the package with the given ID.
func (a *installAttempt) explain(id string) string {
	return withScriptMessage(packageError(id, a.installErr, a.repairErr), id, a.output)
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
