package patch

// An association can pin a package with NAME=VERSION. If patching upgraded that package, the
// association's next run would downgrade it, after the fix was reported as installed. Patching
// therefore treats a pin like a hold: it skips the update, and reports it as missing.

import (
	"fmt"

	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgmanager"
)

// markPins marks the updates that an association forbids, and sets w.pinned.
func (w *worker) markPins(f *patchscan.Found) (err error) {
	if len(w.order.Pins) == 0 {
		return nil
	}

	// Match names and versions exactly as the association's step does.
	goal := pkgmanager.Goal{State: patchspec.Present}
	for _, pin := range w.order.Pins {
		goal.Packages = append(goal.Packages, pin.Package)
	}
	w.pinned, err = pkgmanager.NewEnsurer(w.tools, goal)
	if err != nil {
		return err
	}

	for _, p := range f.Packages {
		updates := f.Updates[p.ID()]
		for i := range updates {
			if pin := w.pinned.Forbids(p.Target, updates[i].Target); pin >= 0 {
				updates[i].Hold = w.order.Pins[pin].Reason()
			}
		}
	}
	return nil
}

// checkPins fails if a step that another update requires would change or remove a pinned package.
func (w *worker) checkPins(s *patchspec.Step) error {
	if w.pinned == nil {
		return nil
	}

	var replacement patchspec.Target
	if s.Action != patchspec.Remove {
		replacement = s.Target()
	}
	if pin := w.pinned.Forbids(s.Target(), replacement); pin >= 0 {
		return fmt.Errorf("it would %s, which is %s", s, w.order.Pins[pin].Reason())
	}
	return nil
}
