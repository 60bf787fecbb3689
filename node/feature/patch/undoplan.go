package patch

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
)

// The plan of an undo sorts the changes of an earlier run into three lists: Steps has the downgrades,
// Added the packages that the run added, which stay, and Kept the changes that cannot be reverted.
// A change's From is empty if the run added the package, and its To is empty if the run removed it.

// planUndo plans the downgrades that revert the commands in Order.Undo.
func (w *worker) planUndo(ctx context.Context) (*patchspec.Plan, []patchspec.Patch) {
	plan := &patchspec.Plan{Steps: []patchspec.Step{}}
	if w.mayHaveForgottenChanges() {
		keepInPlan(plan, patchspec.Step{Name: "older changes"}, fmt.Sprintf("the host remembers only its last %d", maxChanges))
	}

	// The client looks for mistyped patterns in the previews, which it has from all hosts.
	if w.order.Preview {
		w.report.Unmatched = w.unmatchedUndoPatterns()
	}

	w.holdUndoneVersions()
	wanted := w.selectDowngrades(plan)

	// The planner adds the steps of the feasible downgrades to plan. For each of the others,
	// selectFeasible stores the reason in w.failures.
	patches := w.selectFeasible(ctx, wanted, w.planner(ctx, plan))

	if len(w.order.UndoOnly) > 0 {
		w.adviseSiblings(ctx, plan, wanted, patches)
	}

	// Plan again without the downgrades that would not restore all their files.
	if taken := w.findFileTakeovers(ctx, plan); len(taken) > 0 {
		maps.Copy(w.failures, taken)
		plan.Steps = []patchspec.Step{}
		patches = slices.DeleteFunc(patches, func(p patchspec.Patch) bool { return taken[p.Name] != "" })
		patches = w.selectFeasible(ctx, patches, w.planner(ctx, plan))
	}

	// A downgrade that cannot be planned is reported as kept, not as a failed patch.
	for _, p := range wanted {
		if why := w.failures[p.Name]; why != "" {
			keepInPlan(plan, patchspec.Step{Name: p.Name, From: p.Version, To: p.Offered}, why)
			delete(w.failures, p.Name)
		}
	}

	// An added package that the plan changes after all is no longer listed as staying.
	plan.Added = slices.DeleteFunc(plan.Added, func(added patchspec.Step) bool { return plan.Changes(added.Name) })
	return plan, patches
}

// keepInPlan notes in an undo's plan that a change cannot be reverted.
func keepInPlan(plan *patchspec.Plan, s patchspec.Step, why string) {
	s.Action = patchspec.Keep
	s.Reason = "cannot undo: " + why
	plan.Kept = append(plan.Kept, s)
}

// holdUndoneVersions puts the versions that the selected changes installed on hold.
func (w *worker) holdUndoneVersions() {
	for _, c := range w.changesToUndo() {
		wasRemoved := c.To == ""
		if wasRemoved || !w.isSelected(c) {
			continue
		}

		installed := versionAfter(c)
		w.hold(installed)
		w.report.Held = append(w.report.Held, installed.Line())
	}
}

// selectDowngrades returns the changes that a downgrade can revert, and lists the others in plan.
func (w *worker) selectDowngrades(plan *patchspec.Plan) (wanted []patchspec.Patch) {
	for _, c := range w.changesToUndo() {
		alreadyReverted := patchspec.HasInstalled(w.found.Packages, versionBefore(c))
		if alreadyReverted {
			continue
		}
		if c.From == "" {
			w.keepAddedPackage(plan, c)
			continue
		}
		if !w.isSelected(c) {
			continue
		}

		reversal := patchspec.Step{Name: c.Name, From: c.To, To: c.From}
		switch {
		case c.To == "":
			keepInPlan(plan, reversal, "the run removed it; install it again by hand")
		case !w.stillHasResultOf(c):
			keepInPlan(plan, reversal, "it has changed since the run")
		default:
			wanted = append(wanted, patchspec.Patch{Name: c.Name, Version: reversal.From, Offered: reversal.To})
		}
	}
	return wanted
}

// keepAddedPackage notes in plan that a package which the run added stays installed.
func (w *worker) keepAddedPackage(plan *patchspec.Plan, c patchspec.Change) {
	if !w.stillHasResultOf(c) {
		return
	}

	step := patchspec.Step{Name: c.Name, From: c.To}
	if bootCritical(versionAfter(c).Name) {
		if w.isSelected(c) {
			keepInPlan(plan, step, "a new kernel or boot package is not removed; boot the earlier one")
		}
		return
	}

	// The package is listed even if it is not selected, because findFileTakeovers must check it.
	step.Action = patchspec.Keep
	step.Reason = "the run added it"
	plan.Added = append(plan.Added, step)
}

// stillHasResultOf reports whether the host has the version that a change installed.
func (w *worker) stillHasResultOf(c patchspec.Change) bool {
	installed := versionAfter(c)
	return slices.ContainsFunc(w.found.Packages, func(p patchspec.Package) bool { return p.SameVersion(installed) })
}

// mayHaveForgottenChanges reports whether the full history may have dropped changes of the
// commands to undo: it has none of theirs, or begins with one.
func (w *worker) mayHaveForgottenChanges() bool {
	if len(w.saved.Changes) < maxChanges {
		return false
	}
	return len(w.changesToUndo()) == 0 || slices.Contains(w.order.Undo, w.saved.Changes[0].Command)
}

// findFileTakeovers returns the downgrades that would not restore all their files, as a reason for
// each package name.
//
// Suppose that version 2 of foo moved files to a new package, foo-data, which therefore declares
// "Replaces: foo (<< 2)". While foo-data is installed, dpkg downgrades foo without those files,
// and still reports success.
func (w *worker) findFileTakeovers(ctx context.Context, plan *patchspec.Plan) map[string]string {
	taken := map[string]string{}
	if !definition.UsesApt(w.baseline.OperatingSystem) {
		return taken
	}

	for _, added := range plan.Added {
		if plan.Changes(added.Name) {
			continue
		}

		// If the query fails, any downgrade could be affected, so the loop rules out all of them.
		replaces, err := pkgmanager.DebReplaces(ctx, w.tools, added.Target())
		for _, s := range plan.Steps {
			if s.Action != patchspec.Downgrade {
				continue
			}
			if pkgmanager.InDebRelations(replaces, s.Target()) {
				taken[s.Name] = added.Name + ", which the run added, has taken over some of its files; downgrade and remove them by hand"
			} else if err != nil {
				taken[s.Name] = fmt.Sprintf("cannot check whether %s has taken over its files: %v", added.Name, err)
			}
		}
	}
	return taken
}
