package patch

// This file predicts which steps of an installation an undo could not revert. It follows the rules
// of selectDowngrades, but cannot foresee a conflict between the earlier and the new packages.

import (
	"context"
	"errors"
	"slices"

	"fleet/node/protocol/patchwire"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
)

// findIrreversible returns the steps that could not be undone, each with the reason.
func (w *worker) findIrreversible(ctx context.Context, steps []patchspec.Step) (irreversible []patchspec.Step) {
	for _, s := range steps {
		s.Reason = w.whyIrreversible(ctx, s)
		if s.Reason != "" {
			irreversible = append(irreversible, s)
		}
	}
	return irreversible
}

// whyIrreversible returns why a step could not be undone, or "".
func (w *worker) whyIrreversible(ctx context.Context, s patchspec.Step) string {
	switch {
	case s.Action == patchspec.Remove:
		return "a removed package is not installed again"
	case s.Action == patchspec.Add && bootCritical(s.Target().Name):
		return "a new kernel or boot package is not removed"
	case s.Action == patchspec.Add:
		return "" // a new dependency can stay
	}

	earlier := s.Target()
	earlier.Version = s.From
	available, err := w.canObtain(ctx, earlier)
	if err != nil {
		return "cannot check for the installed version: " + err.Error()
	}
	if !available {
		return "the installed version is no longer available"
	}
	return ""
}

// canObtain reports whether the host could get the file of an installed version.
func (w *worker) canObtain(ctx context.Context, t patchspec.Target) (bool, error) {
	if pkgmanager.CachedFile(w.tools, t) != "" {
		return true, nil
	}

	// A snapshot has the repositories' complete indexes, but only some of their packages.
	if w.order.Snapshot == nil && slices.ContainsFunc(w.found.Listed, t.SameVersion) {
		return true, nil
	}
	if peers, ok := w.manager.(*viaPeers); ok {
		return peers.hasStored(ctx, t)
	}
	return false, nil
}

// hasStored reports whether a snapshot or a reachable peer has the file of a version.
func (v *viaPeers) hasStored(ctx context.Context, t patchspec.Target) (bool, error) {
	err := v.tryEachPeer(func(peer patchwire.Peer) error {
		index, err := v.index(ctx, peer, t.Line())
		if err != nil {
			return err
		}
		if len(index.Files) == 0 {
			return errNoOldIndex
		}
		return nil
	})
	if errors.Is(err, errNoOldIndex) {
		return false, nil
	}
	return err == nil, err
}
