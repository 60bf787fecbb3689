package patch

// A hold must also bind the host's other tools, or unattended-upgrades would revert an undo overnight.
// This file keeps the package manager's list of blocked versions in step with the holds.

import (
	"context"
	"slices"

	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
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
func (w *worker) syncBlocks(ctx context.Context) {
	if w.order.Preview || w.windowsUpdate != nil {
		return
	}
	if w.found == nil && len(w.report.Released) == 0 {
		return // without a scan, the existing list is the better one
	}

	held := w.heldVersions()
	if w.found != nil {
		w.noteReinstalled(held)
		held = withoutInstalled(held, w.found.Packages)
	}
	w.block(context.WithoutCancel(ctx), held)
}

// noteReinstalled notes the held versions that another tool or a person has installed.
func (w *worker) noteReinstalled(held []patchspec.Target) {
	var lines []string
	for _, t := range held {
		if patchspec.HasInstalled(w.found.Packages, t) && w.saved.installedOutside(t) {
			lines = append(lines, t.Line())
		}
	}
	if len(lines) > 0 {
		w.note("undone versions are installed again: %s", textlist.Abbreviate(lines))
	}
}

// installedOutside reports whether something other than a patch run has installed a version.
func (s *Saved) installedOutside(t patchspec.Target) bool {
	return slices.ContainsFunc(s.Outside, func(c patchspec.Change) bool { return c.Name == t.ID() && c.To == t.Version })
}

// block replaces the blocked versions. A failure must not stop an undo, so it is only noted. Every
// scan tries again.
func (w *worker) block(ctx context.Context, versions []patchspec.Target) {
	err := pkgmanager.BlockVersions(w.tools, w.order.Dir, versions)
	if err == nil {
		err = pkgmanager.CheckBlocks(ctx, w.manager, versions)
	}

	switch {
	case err != nil && len(versions) == 0:
		w.note("other tools still cannot install the released versions: %v", err)
	case err != nil:
		w.note("other tools may install the undone versions: %v", err)
	}
}

// blockEarlierHolds blocks the versions that a release without blocks put on hold. The agent calls it
// when it starts, because the host may not be scanned before another tool upgrades it.
func blockEarlierHolds(ctx context.Context, t *pkgtool.Tools, dir string) error {
	saved, err := Load(dir)
	if err != nil || len(saved.undoneVersions()) == 0 || len(pkgmanager.BlockFiles(t)) > 0 {
		return err
	}

	release, err := awaitLock(ctx, dir, "", 0)
	if err != nil {
		return err // the order that has the lock blocks the versions itself
	}
	defer release()

	w := &worker{tools: t}
	w.saved, err = Load(dir) // an order may have released holds in the meantime
	if err != nil {
		return err
	}
	manager, _, err := pkgmanager.Open(t)
	if err != nil {
		return err
	}
	packages, err := manager.Installed(ctx)
	if err != nil {
		return err
	}
	return pkgmanager.BlockVersions(t, dir, withoutInstalled(w.heldVersions(), packages))
}

func withoutInstalled(versions []patchspec.Target, packages []patchspec.Package) []patchspec.Target {
	return slices.DeleteFunc(versions, func(t patchspec.Target) bool { return patchspec.HasInstalled(packages, t) })
}
