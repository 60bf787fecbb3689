package patch

// A snapshot is a frozen copy of package indexes and of some of their packages, so it can lack a
// package or a repository that a host needs. This file detects such gaps while an installation is
// planned. viaPeers treats the snapshot as its only peer.
//
// A gap does not fail the host, or it would stop a rollout whose other hosts can get their fixes too.
// The host is checked as after any installation, and reports that it is not fully patched. A gap is
// never among the plan's steps, so the leader does not take the host for a canary of that version.

import (
	"context"
	"errors"
	"fmt"
	"slices"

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

// failPatch records that a patch cannot be installed. why is the part of err that concerns it.
func (w *worker) failPatch(name, why string, err error) {
	w.failures[name] = why
	if _, absent := errors.AsType[pkgmanager.AbsentError](err); absent {
		w.absent = append(w.absent, name)
	}
}

// planSnapshotGaps adds the snapshot's gaps to a new plan. refreshErr is the result of reading its indexes.
func (w *worker) planSnapshotGaps(plan *patchspec.Plan, refreshErr error) {
	if w.order.Snapshot == nil || len(w.order.Undo) > 0 {
		return
	}

	plan.Uncarried = slices.Clone(w.absent)
	if leftOut, ok := errors.AsType[*pkgmanager.LeftOutError](refreshErr); ok && !leftOut.Faulty {
		plan.LeftOut = refreshErr.Error()
	}
}

// unknownOnlyForSnapshotGap reports whether nothing is wrong with an installation, except that its
// snapshot lacks a repository.
func (w *worker) unknownOnlyForSnapshotGap() bool {
	r := w.report
	lacksRepository := r.Plan != nil && r.Plan.LeftOut != ""
	return r.Operation == patchspec.Install && lacksRepository && r.Problem() == "" && r.Snapshot.Expired(now()) == ""
}
