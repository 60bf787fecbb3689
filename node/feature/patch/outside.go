package patch

// Other tools change packages too, and the history would be misleading without them: it could end with
// an undo that was since reverted. Each scan therefore compares the packages with those of the last one.
// These changes are kept apart from Saved.Changes, so that they never displace what an undo needs.

import (
	"slices"

	"fleet/node/spec/patchspec"
)

// recordOutsideChanges adds the differences between Saved.Known and packages to Saved.Outside.
func (w *worker) recordOutsideChanges(packages []patchspec.Package) {
	s := w.saved
	if s.Open != nil && s.Open.Before != nil {
		return // an installation has yet to record its changes, and would get any others too
	}

	before := s.Known
	s.Known = patchspec.PackageLines(packages)
	if before == nil {
		return
	}

	gone := patchspec.TargetsWithout(before, s.Known)
	added := patchspec.TargetsWithout(s.Known, before)
	for _, step := range patchspec.StepsBetween(gone, added, w.versionComparator()) {
		c := patchspec.Change{
			At:     now(),
			Action: step.Action,
			Name:   step.Name,
			From:   step.From,
			To:     step.To,
			State:  patchspec.Installed,
			Reason: "not made by a patch run",
		}
		i := slices.IndexFunc(packages, func(p patchspec.Package) bool { return p.SameVersion(step.Target()) })
		if i >= 0 && !packages[i].InstalledTime.IsZero() {
			c.At = packages[i].InstalledTime
		}
		s.Outside = append(s.Outside, c)
	}
	s.Outside = s.Outside[max(0, len(s.Outside)-maxChanges):]
}
