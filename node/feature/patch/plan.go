package patch

// Planning finds the transaction that an installation would run, without installing anything.
//
// A patch is an update that the baseline or the order asks for. The package manager resolves patches
// into steps, which include the dependencies and removals that they bring. resolve accepts a solution
// only if every step is permitted. One patch without a solution must not block the others, so
// selectFeasible searches for a subset that has one.

import (
	"context"
	"maps"
	"slices"
	"strings"

	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// scanAndPlan refreshes the sources, scans and plans. It is all that a scan does and the first
// thing that an installation does. It returns the patches in the plan.
func (w *worker) scanAndPlan(ctx context.Context) ([]patchspec.Patch, error) {
	// A failed refresh does not stop the scan, which reports it as a reason for an unknown result.
	w.saved.Refresh = ""
	refreshErr := w.refresh(ctx)
	if refreshErr != nil {
		w.saved.Refresh = refreshErr.Error()
	}

	clear(w.failures) // left from a scan with the previous package lists
	w.absent = nil
	if err := w.scan(ctx); err != nil {
		return nil, err
	}
	w.noteEndOfSupport()
	if w.unlike != nil { // the host cannot copy the versions in Order.Like, but still reports its scan
		return nil, w.unlike
	}
	if err := w.checkOverrideList(); err != nil {
		return nil, err
	}
	w.recordRepairs()

	choose := w.planPatches
	if len(w.order.Undo) > 0 {
		choose = w.planUndo
	}
	plan, patches := choose(ctx)
	slices.SortFunc(plan.Steps, func(a, b patchspec.Step) int { return strings.Compare(a.Name, b.Name) })
	w.reportDependencies(plan.Steps)
	w.planSnapshotGaps(plan, refreshErr)

	// On a host with apt, an installation first repairs the packages that an earlier one left broken.
	if definition.UsesApt(w.baseline.OperatingSystem) && !w.matchesNothing() {
		for _, p := range w.report.Of(patchspec.Failed) {
			plan.Repair = append(plan.Repair, p.Name)
		}
	}
	w.report.Plan = plan

	if w.order.Operation == patchspec.Install || w.order.JSON {
		w.planSpace(ctx, plan)
	}
	if err := checkPlanFits(plan); err != nil && w.order.Operation == patchspec.Scan {
		w.failWholePlan(plan, patches, err)
	}

	if w.mayPlanReboot(patches) {
		expected, err := w.predictRebootReasons(ctx, plan.Steps)
		if err != nil {
			return nil, err
		}
		plan.Reboot = slices.Concat(w.report.Reboot, expected)
	}
	return patches, context.Cause(ctx)
}

// failWholePlan reports that an installation would refuse to start, and so fail all its patches.
func (w *worker) failWholePlan(plan *patchspec.Plan, patches []patchspec.Patch, why error) {
	w.note("an installation would change nothing: %v", why)
	for _, p := range patches {
		plan.Fails = append(plan.Fails, p.Name)
	}
}

// reportDependencies lists the packages that steps install although they were not requested.
func (w *worker) reportDependencies(steps []patchspec.Step) {
	for _, s := range steps {
		requested := s.Reason == "" // checkStepPolicy explains all other steps
		isRemoval := s.To == ""
		if !requested && !isRemoval {
			w.report.With = append(w.report.With, s.Target().Name+" "+s.To)
		}
	}
}

// mayPlanReboot reports whether a plan that installs patches may include a reboot.
func (w *worker) mayPlanReboot(patches []patchspec.Patch) bool {
	if !w.order.mayReboot() {
		return false
	}
	if len(patches) > 0 {
		return true
	}

	// There is nothing to install, but earlier changes may still need a reboot. It is not planned if
	// the order may only have failed to find its patches, or has nothing to undo.
	scanIsConclusive := w.report.Unknown == ""
	allNamesMatched := len(w.report.Unmatched) == 0
	isUndo := len(w.order.Undo) > 0
	return scanIsConclusive && allNamesMatched && !isUndo
}

// checkOverrideList reports the patterns of Order.Only that match nothing. It returns an error if
// one is an advisory or CVE that may affect the host nevertheless.
func (w *worker) checkOverrideList() error {
	w.report.Unmatched = w.found.Unmatched(w.order.Only)
	for _, name := range w.report.Unmatched {
		if !definition.NamesAdvisory(name) {
			continue
		}
		if err := w.checkAdvisory(name); err != nil {
			if w.unfixable[strings.ToUpper(name)] != "" { // it does match a package, which has no fix
				w.report.Unmatched = slices.DeleteFunc(w.report.Unmatched, func(other string) bool { return other == name })
			}
			return err
		}
	}

	// The patterns that select these CVEs also match packages that can be fixed, so a note is enough.
	for _, id := range slices.Sorted(maps.Keys(w.unfixable)) {
		w.note("%s", w.unfixable[id])
	}
	return nil
}

// planPatches plans the wanted patches.
func (w *worker) planPatches(ctx context.Context) (*patchspec.Plan, []patchspec.Patch) {
	plan := &patchspec.Plan{Steps: []patchspec.Step{}}
	wanted := slices.DeleteFunc(slices.Clone(w.report.Patches), func(p patchspec.Patch) bool { return !p.Wanted })
	patches := w.selectFeasible(ctx, wanted, w.planner(ctx, plan))

	for i := range w.report.Patches {
		p := &w.report.Patches[i]
		withheld := p.Selected && !p.Wanted
		if withheld && w.order.Fixes != nil && len(p.IDs) > 0 { // the host would keep a CVE that the order names
			w.failures[p.Name] = p.Reason
		}
		if w.failures[p.Name] != "" {
			p.Reason = w.failures[p.Name]
			plan.Fails = append(plan.Fails, p.Name)
		}
	}

	// Any package may rebuild the initramfs, so warn of a full /boot even without a new kernel.
	if len(wanted) > 0 && w.windowsUpdate == nil {
		if err := w.checkBootSpace(); err != nil {
			w.note("%v", err)
		}
	}

	// The prediction can take a request to a peer for each package, so it is made only for a
	// client that may show the plan.
	forClient := w.order.Operation == patchspec.Scan && w.order.JSON
	supportsUndo := w.windowsUpdate == nil
	if forClient && supportsUndo {
		plan.Irreversible = w.findIrreversible(ctx, plan.Steps)
	}
	return plan, patches
}

// planner returns a try function for selectFeasible. Each successful call overwrites plan.Steps, so the
// plan ends up with the steps for the patches that selectFeasible returns.
func (w *worker) planner(ctx context.Context, plan *patchspec.Plan) func([]patchspec.Patch) error {
	return func(some []patchspec.Patch) error {
		_, steps, err := w.resolve(ctx, some)
		if err == nil {
			plan.Steps = steps
		}
		return err
	}
}

// matchesNothing reports whether the order names patches, and the host has none of them.
func (w *worker) matchesNothing() bool {
	return len(w.order.Only) > 0 && len(w.found.Unmatched(w.order.Only)) == len(w.order.Only)
}

// selectFeasible returns as many patches as try accepts together, and records why the others
// fail. The last successful call of try is for exactly the returned patches.
//
// It tries all patches at once. A group that fails is split in half, and each half is tried together
// with the patches accepted so far, until the ones that fail are isolated.
func (w *worker) selectFeasible(
	ctx context.Context, patches []patchspec.Patch, try func([]patchspec.Patch) error,
) []patchspec.Patch {
	return w.appendFeasible(ctx, nil, patches, try)
}

// appendFeasible appends to accepted those of the candidates that try accepts with it.
func (w *worker) appendFeasible(
	ctx context.Context, accepted, candidates []patchspec.Patch, try func([]patchspec.Patch) error,
) []patchspec.Patch {
	if len(candidates) == 0 || ctx.Err() != nil {
		return accepted
	}
	err := try(slices.Concat(accepted, candidates))
	if err == nil {
		return append(accepted, candidates...)
	}

	// If the error names an unavailable version, there is no need to bisect to find it.
	var available []patchspec.Patch
	for _, p := range candidates {
		if why := pkgmanager.WhyAbsent(err, p.Target()); why != "" {
			w.failPatch(p.Name, why, err)
		} else {
			available = append(available, p)
		}
	}
	if len(available) < len(candidates) {
		return w.appendFeasible(ctx, accepted, available, try)
	}

	// While another process has locked the package manager, a smaller group would fail too.
	if len(candidates) == 1 || pkgtool.IsLockError(err) {
		for _, p := range candidates {
			w.failPatch(p.Name, err.Error(), err)
		}
		return accepted
	}

	half := len(candidates) / 2
	accepted = w.appendFeasible(ctx, accepted, candidates[:half], try)
	return w.appendFeasible(ctx, accepted, candidates[half:], try)
}

// replacedBy returns the installed package that a step replaces or removes, if there is one.
func (w *worker) replacedBy(s patchspec.Step) (old patchspec.Target, installed bool) {
	old = s.Target()
	old.Version = s.From
	i := slices.IndexFunc(w.found.Packages, func(p patchspec.Package) bool { return p.SameVersion(old) })
	if i < 0 {
		return old, false
	}
	return w.found.Packages[i].Target, true
}
