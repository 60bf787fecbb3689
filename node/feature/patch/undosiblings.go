package patch

// A package often needs the exact version of others, as libc6 does with libc-bin. If Order.UndoOnly
// leaves those siblings out, the package manager fails, or proposes to remove them and whatever depends
// on them. This file finds the siblings, and has the package manager confirm that they are enough.

import (
	"context"
	"slices"
	"strings"
	"unicode"

	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
)

// adviseSiblings explains the wanted downgrades that fail only because Order.UndoOnly is too narrow.
func (w *worker) adviseSiblings(ctx context.Context, plan *patchspec.Plan, wanted, feasible []patchspec.Patch) {
	for _, p := range wanted {
		if w.failures[p.Name] == "" {
			continue
		}
		if names := w.findSiblings(ctx, feasible, p); len(names) > 0 {
			w.failures[p.Name] = "other packages must go back with it; add " + strings.Join(names, ",") + " to --only"
			plan.Siblings = textlist.Union(plan.Siblings, names)
		}
	}
}

// findSiblings returns the names that Order.UndoOnly lacks for a downgrade to work together with the
// feasible ones. It returns nil if it finds no names that help.
func (w *worker) findSiblings(ctx context.Context, feasible []patchspec.Patch, failed patchspec.Patch) (names []string) {
	candidates := slices.DeleteFunc(w.changesToUndo(), func(c patchspec.Change) bool {
		return c.Action != patchspec.Upgrade || c.Name == failed.Name || !w.stillHasResultOf(c)
	})
	base := append(slices.Clone(feasible), failed)

	// Start with the packages that were built with this one, and add those that stand in the way.
	var siblings []patchspec.Change
	for _, c := range candidates {
		if c.From == failed.Offered && c.To == failed.Version {
			siblings = append(siblings, c)
		}
	}
	for {
		_, _, err := w.resolve(ctx, withDowngrades(base, siblings))
		if err == nil {
			break
		}

		unavailable := func(c patchspec.Change) bool { return pkgmanager.WhyAbsent(err, versionBefore(c)) != "" }
		if slices.ContainsFunc(siblings, unavailable) {
			siblings = slices.DeleteFunc(siblings, unavailable)
			candidates = slices.DeleteFunc(candidates, unavailable)
			continue
		}

		more := w.findObstacles(ctx, withDowngrades(base, siblings), candidates)
		if len(more) == 0 {
			return nil
		}
		siblings = append(siblings, more...)
	}

	// The other updates may be security fixes, so drop each one that is not needed.
	for i := len(siblings) - 1; i >= 0; i-- {
		fewer := slices.Delete(slices.Clone(siblings), i, i+1)
		if _, _, err := w.resolve(ctx, withDowngrades(base, fewer)); err == nil {
			siblings = fewer
		}
	}

	for _, c := range siblings {
		if !w.isSelected(c) {
			names = append(names, versionAfter(c).Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// withDowngrades returns patches, followed by the reversal of each change.
func withDowngrades(patches []patchspec.Patch, changes []patchspec.Change) []patchspec.Patch {
	patches = slices.Clone(patches)
	for _, c := range changes {
		if !slices.ContainsFunc(patches, func(p patchspec.Patch) bool { return p.Name == c.Name }) {
			patches = append(patches, patchspec.Patch{Name: c.Name, Version: c.To, Offered: c.From})
		}
	}
	return patches
}

// findObstacles returns the further candidates that the package manager would change for downgrades,
// or that its error mentions.
func (w *worker) findObstacles(ctx context.Context, downgrades []patchspec.Patch, candidates []patchspec.Change) (obstacles []patchspec.Change) {
	req := w.requestFor(downgrades)
	req.Remove = true
	steps, err := w.manager.Resolve(ctx, req)
	solution := patchspec.Plan{Steps: steps}

	for _, c := range candidates {
		t := versionAfter(c)
		if slices.ContainsFunc(req.Install, t.SamePackage) {
			continue
		}
		if solution.Changes(c.Name) || (err != nil && mentionsPackage(err.Error(), t)) {
			obstacles = append(obstacles, c)
		}
	}
	return obstacles
}

// mentionsPackage reports whether a message names t, as apt or as dnf does.
func mentionsPackage(message string, t patchspec.Target) bool {
	words := strings.FieldsFunc(message, func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(":;,=", r) })
	withoutEpoch := strings.ReplaceAll(message, t.Version, patchspec.WithoutEpoch(t.Version))
	return slices.Contains(words, t.Name) || strings.Contains(withoutEpoch, pkgmanager.RPMLabel(t))
}
