package patch

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgmanager"
)

// An undo is an installation that restores the package versions from before earlier patch
// commands. The versions that it reverts stay on hold until they are released.
//
// It works from the host's history, in which each change has the versions From and To. From is empty
// if the run added the package, and To is empty if the run removed it.
//
// Order.UndoOnly limits an undo to some packages. The other upgrades may be security fixes, so they
// are never reverted, not even as dependencies.

// releaseHolds ends the holds that the order names.
func (w *worker) releaseHolds() {
	for _, id := range slices.Sorted(maps.Keys(w.saved.Undone)) {
		name, arch := patchspec.SplitID(id)
		t := patchspec.Target{Name: name, Arch: arch, Version: w.saved.Undone[id]}
		if patchspec.MatchesList(w.order.Release, t, nil) {
			delete(w.saved.Undone, id)
			w.report.Released = append(w.report.Released, t.Line())
		}
	}
}

// hold blocks updates of a package to versions up to t's. It never lowers an existing hold.
func (w *worker) hold(t patchspec.Target) {
	if w.saved.Undone == nil {
		w.saved.Undone = map[string]string{}
	}
	if !w.saved.onHold(t, w.versionComparator()) {
		w.saved.Undone[t.ID()] = t.Version
	}
}

// onHold reports whether a version, or a later one, was undone.
func (s *Saved) onHold(t patchspec.Target, compare func(a, b string) int) bool {
	undone := s.Undone[t.ID()]
	return undone != "" && compare(t.Version, undone) <= 0
}

// markHolds marks the updates that are on hold. Order.Hold can list versions for other
// distributions, so entries that are not available to this host are ignored.
func (w *worker) markHolds(f *patchscan.Found) {
	requested := patchspec.TargetsWithout(w.order.Hold, nil) // parses the entries, and excludes none
	for _, t := range requested {
		if slices.ContainsFunc(f.Updates[t.ID()], func(u patchscan.Update) bool { return u.SameVersion(t) }) {
			w.hold(t)
		}
	}

	for _, updates := range f.Updates {
		for i := range updates {
			if w.saved.onHold(updates[i].Target, f.Compare) {
				updates[i].Hold = patchspec.UndoneReason
			}
		}
	}
}

// changesToUndo lists the changes of the commands in Order.Undo.
func (w *worker) changesToUndo() []patchspec.Change {
	return slices.DeleteFunc(slices.Clone(w.saved.Changes), func(c patchspec.Change) bool {
		return !slices.Contains(w.order.Undo, c.Command) || c.Action == patchspec.Repair
	})
}

// matchesChange reports whether a pattern names the package of a change, or an advisory that it fixed.
func matchesChange(patterns []string, c patchspec.Change) bool {
	step := patchspec.Step{Name: c.Name, From: c.From, To: c.To}
	return patchspec.MatchesList(patterns, step.Target(), c.IDs)
}

// isSelected reports whether Order.UndoOnly allows a change to be reverted.
func (w *worker) isSelected(c patchspec.Change) bool {
	return len(w.order.UndoOnly) == 0 || matchesChange(w.order.UndoOnly, c)
}

// keepsUpgradeOf reports whether the run upgraded a package that Order.UndoOnly leaves out.
func (w *worker) keepsUpgradeOf(id string) bool {
	return slices.ContainsFunc(w.changesToUndo(), func(c patchspec.Change) bool {
		return c.Name == id && c.Action == patchspec.Upgrade && !w.isSelected(c)
	})
}

// unmatchedUndoPatterns returns the patterns of Order.UndoOnly that match none of the run's changes.
func (w *worker) unmatchedUndoPatterns() (unmatched []string) {
	changes := w.changesToUndo()
	for _, pattern := range w.order.UndoOnly {
		matches := func(c patchspec.Change) bool { return matchesChange([]string{pattern}, c) }
		if !slices.ContainsFunc(changes, matches) {
			unmatched = append(unmatched, pattern)
		}
	}
	return unmatched
}

// earlierVersions lists the versions that an undo may install.
func (w *worker) earlierVersions() (all []patchspec.Target) {
	for _, c := range w.changesToUndo() {
		if c.From != "" && c.To != "" {
			all = append(all, patchspec.Step{Name: c.Name, To: c.From}.Target())
		}
	}
	return all
}

// keepInPlan notes in an undo's plan that a change cannot be reverted.
func keepInPlan(plan *patchspec.Plan, s patchspec.Step, why string) {
	s.Action = patchspec.Keep
	s.Reason = "cannot undo: " + why
	plan.Kept = append(plan.Kept, s)
}

// selectDowngrades returns the changes that a downgrade can revert, and lists the others in plan.
// It also puts the versions that the undone commands installed on hold.
func (w *worker) selectDowngrades(plan *patchspec.Plan) (wanted []patchspec.Patch) {
	for _, c := range w.changesToUndo() {
		old := patchspec.Step{Name: c.Name, To: c.From}.Target()
		added := patchspec.Step{Name: c.Name, To: c.To}.Target()
		runAdded := c.From == ""
		runRemoved := c.To == ""
		selected := w.isSelected(c)
		if selected && !runRemoved {
			w.hold(added)
			w.report.Held = append(w.report.Held, added.Line())
		}

		present := slices.ContainsFunc(w.found.Packages, func(p patchspec.Package) bool { return p.SameVersion(added) })
		switch {
		case patchspec.HasInstalled(w.found.Packages, old), runAdded && !present:
			// The package is already as it was before the run.
		case runAdded && !bootCritical(added.Name):
			// An added package stays installed. It is listed even if it is not selected, because
			// findFileTakeovers must check it.
			plan.Added = append(plan.Added, patchspec.Step{
				Action: patchspec.Keep,
				Name:   c.Name,
				From:   c.To,
				Reason: "the run added it",
			})
		case !selected:
			// The change stays.
		case runRemoved:
			keepInPlan(plan, patchspec.Step{Name: c.Name, To: c.From}, "the run removed it; install it again by hand")
		case runAdded:
			keepInPlan(plan, patchspec.Step{Name: c.Name, From: c.To}, "a new kernel or boot package is not removed; boot the earlier one")
		case !present:
			keepInPlan(plan, patchspec.Step{Name: c.Name, From: c.To, To: c.From}, "it has changed since the run")
		default:
			wanted = append(wanted, patchspec.Patch{Name: c.Name, Version: c.To, Offered: c.From})
		}
	}
	return wanted
}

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

	wanted := w.selectDowngrades(plan)
	patches := w.selectFeasible(ctx, wanted, w.planner(ctx, plan))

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

// undoProblem names the first planned downgrade that did not happen.
func (w *worker) undoProblem() error {
	if w.report.Plan == nil {
		return nil
	}
	for _, s := range w.report.Plan.Steps {
		if s.Action != patchspec.Downgrade || patchspec.HasInstalled(w.found.Packages, s.Target()) {
			continue
		}

		// dpkg reports a conflict as "trying to overwrite FILE, which is also in package NAME VERSION".
		why := cmp.Or(w.failures[s.Name], "not completed")
		for _, added := range w.report.Plan.Added {
			if strings.Contains(why, "also in package "+added.Target().Name+" ") {
				why += "; the run added that package, so remove it and undo again"
			}
		}
		return fmt.Errorf("cannot %s: %s", s, why)
	}
	return nil
}
