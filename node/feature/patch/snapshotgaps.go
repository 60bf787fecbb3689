package patch

// A snapshot is a frozen copy of package indexes and of some of their packages, so it can lack a
// package that a host needs. This file detects that while an installation is planned, and recognizes
// a run that failed for no other reason. viaPeers treats the snapshot as its only peer.

import (
	"context"
	"fmt"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
)

// Resolve wraps the package manager's Resolve. It also rejects a transaction that needs a package
// that no snapshot has, so that the problem appears in the plan and not during the download.
func (v *viaPeers) Resolve(ctx context.Context, req pkgmanager.InstallRequest) ([]patchspec.Step, error) {
	steps, err := v.Manager.Resolve(ctx, req)
	if err != nil {
		return nil, err
	}
	return steps, v.CheckCarried(ctx, steps, req.Downgrade)
}

// CheckCarried returns an AbsentError if a step needs a package that the snapshot lacks.
func (v *viaPeers) CheckCarried(ctx context.Context, steps []patchspec.Step, downgrade bool) error {
	if v.w.order.Snapshot == nil {
		return nil
	}

	for _, s := range steps {
		t := s.Target()
		isRemoval := s.To == ""
		if isRemoval || v.carried[t] {
			continue
		}
		if downgrade && pkgmanager.CachedFile(v.w.tools, t) != "" {
			continue // an undo can take the old version from the package manager's cache
		}

		index, err := v.index(ctx, v.peers[0], t.Line())
		if err != nil {
			return fmt.Errorf("cannot read %s: %w", v.peers[0], err)
		}
		if len(index.Files) == 0 {
			const remedy = "include this host or --add the package in the next bundle or snapshot, and check its warnings"
			return pkgmanager.AbsentError{Target: t, Err: fmt.Errorf("%s does not have %s; %s", v.peers[0], t.Line(), remedy)}
		}
		v.carried[t] = true
	}
	return nil
}

// failsOnlyForSnapshot reports whether an installation has carried out its plan without harm, and
// fails only because the snapshot cannot supply a repository or a patch. Other hosts would then
// fail in the same way, but would still get their other fixes.
func (w *worker) failsOnlyForSnapshot() bool {
	r := w.report
	installsFromSnapshot := r.Operation == patchspec.Install && len(w.order.Undo) == 0 && w.order.Snapshot != nil
	healthy := r.Error == "" && r.Drained == "" && len(r.Stopped) == 0
	if !installsFromSnapshot || !healthy || r.Plan == nil {
		return false
	}

	failed := r.Of(patchspec.Failed)
	for _, p := range failed {
		attempted := r.Plan.Changes(p.Name)
		if attempted || p.Damage != patchspec.Undamaged {
			return false
		}
	}

	// A repository that the snapshot lacks makes the host's state unknown, which fails some orders.
	failsAsUnknown := r.Unknown != "" && w.needsEvidence()
	return failsAsUnknown || len(failed) > 0
}
