package patch

import (
	"maps"
	"slices"

	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

// After an undo, the next patch run would install the reverted versions again. So the host puts them
// on hold: Saved.Undone has the highest reverted version of each package. Later versions are not held.
//
// A host that the run did not reach gets the versions in Order.Hold. One that its repositories lack
// may have been withdrawn for now, or may be another distribution's, whose higher number must not block
// this host's updates. So it waits in Saved.PendingHolds until exactly that version is offered.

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

	var pending []string
	for _, t := range parseHolds(w.saved.PendingHolds) {
		if patchspec.MatchesList(w.order.Release, t, nil) {
			w.report.Released = append(w.report.Released, t.Line())
		} else {
			pending = append(pending, t.Line())
		}
	}
	w.saved.PendingHolds = pending
}

// parseHolds returns the distinct versions in lines of the form "name.arch version".
func parseHolds(lines []string) []patchspec.Target {
	distinct := slices.Compact(slices.Sorted(slices.Values(lines)))
	return patchspec.TargetsWithout(distinct, nil)
}

// undoneVersions lists the versions that are on hold or pending, as "name.arch version".
func (s *Saved) undoneVersions() []string {
	lines := slices.Clone(s.PendingHolds)
	for id, version := range s.Undone {
		lines = append(lines, id+" "+version)
	}
	return lines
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

// adoptHolds puts the requested versions on hold if they are offered. The others stay pending for as
// long as they would be an update.
func (w *worker) adoptHolds(f *patchscan.Found) {
	var pending []string
	for _, t := range parseHolds(slices.Concat(w.saved.PendingHolds, w.order.Hold)) {
		isOffered := slices.ContainsFunc(f.Updates[t.ID()], func(u patchscan.Update) bool { return u.SameVersion(t) })
		hasOlder := slices.ContainsFunc(f.Packages, func(p patchspec.Package) bool {
			return p.SamePackage(t) && f.Compare(p.Version, t.Version) < 0
		})

		switch {
		case isOffered:
			w.hold(t)
		case hasOlder && !w.saved.onHold(t, f.Compare):
			pending = append(pending, t.Line())
		}
	}
	w.saved.PendingHolds = pending
}

// markHolds marks the updates that are on hold.
func (w *worker) markHolds(f *patchscan.Found) {
	for _, updates := range f.Updates {
		for i := range updates {
			if w.saved.onHold(updates[i].Target, f.Compare) {
				updates[i].Hold = patchspec.UndoneReason
			}
		}
	}
}
