package patch

import (
	"maps"
	"slices"

	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

// After an undo, the next patch run would install the reverted versions again. So the host puts them
// on hold: Saved.Undone has the highest reverted version of each package. Later versions are not held.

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
