package patch

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/spec/patchspec"
)

// An undo is an installation that restores the package versions from before earlier patch
// commands. The versions that it reverts stay on hold until they are released.
//
// It works from the host's history, in which each change has the versions From and To. From is empty
// if the run added the package, and To is empty if the run removed it.
//
// Order.UndoOnly limits an undo to some packages. The other upgrades may be security fixes, so they
// are never reverted, not even as dependencies.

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

// versionBefore returns the package version that a change replaced.
func versionBefore(c patchspec.Change) patchspec.Target {
	return patchspec.Step{Name: c.Name, To: c.From}.Target()
}

// versionAfter returns the package version that a change installed.
func versionAfter(c patchspec.Change) patchspec.Target {
	return patchspec.Step{Name: c.Name, To: c.To}.Target()
}

// earlierVersions lists the versions that an undo may install.
func (w *worker) earlierVersions() (all []patchspec.Target) {
	for _, c := range w.changesToUndo() {
		if c.From != "" && c.To != "" {
			all = append(all, versionBefore(c))
		}
	}
	return all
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
