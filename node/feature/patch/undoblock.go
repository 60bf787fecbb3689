package patch

// A hold must also bind the host's other tools, or unattended-upgrades would revert an undo overnight.
// This file keeps the package manager's list of blocked versions in step with the holds.

import (
	"slices"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
)

// heldVersions lists the undone versions, and the earlier updates that their holds cover.
func (w *worker) heldVersions() (held []patchspec.Target) {
	lines := w.saved.undoneVersions()
	if w.found != nil {
		for _, updates := range w.found.Updates {
			for _, u := range updates {
				if w.saved.onHold(u.Target, w.found.Compare) {
					lines = append(lines, u.Line())
				}
			}
		}
	}

	slices.Sort(lines)
	for _, line := range slices.Compact(lines) {
		if t, err := patchspec.ParseTarget(line); err == nil { // no package has any other name or version
			held = append(held, t)
		}
	}
	return held
}

// syncBlocks blocks the held versions at the end of an order. It spares the installed ones, because
// apt would treat their packages as unavailable.
func (w *worker) syncBlocks() {
	if w.order.Preview || w.windowsUpdate != nil {
		return
	}
	if w.found == nil && len(w.report.Released) == 0 {
		return // without a scan, the existing list is the better one
	}

	held := w.heldVersions()
	if w.found != nil {
		held = slices.DeleteFunc(held, func(t patchspec.Target) bool { return patchspec.HasInstalled(w.found.Packages, t) })
	}
	w.block(held)
}

// block replaces the blocked versions. A failure must not stop an undo, so it is only noted. Every
// scan tries again.
func (w *worker) block(versions []patchspec.Target) {
	err := pkgmanager.BlockVersions(w.tools, versions)
	switch {
	case err != nil && len(versions) == 0:
		w.note("other tools still cannot install the released versions: %v", err)
	case err != nil:
		w.note("other tools may install the undone versions: %v", err)
	}
}
