package patch

// To install a patch, the package manager may have to add, upgrade or remove other packages. Each such
// change is a step, whose field To is the new version, or "" for a removal.
//
// This file asks the package manager for those steps, and accepts them only if each is permitted by
// the baseline (the rules that approve and reject patches), the operator's order, and the versions on
// the reference hosts of --like (w.like). w.found is the result of the last scan.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// maxExclusions bounds how often the package manager is asked for another solution.
const maxExclusions = 20

// resolve finds a transaction that installs patches and that the baseline, the order and
// the plan (once there is one) permit. If the package manager chooses a version that is
// not permitted, it is asked again without it: there may be an alternative, or the
// dependency may be a weak one.
func (w *worker) resolve(
	ctx context.Context, patches []patchspec.Patch,
) (req pkgmanager.InstallRequest, steps []patchspec.Step, err error) {
	req = w.requestFor(patches)

	// The reason for the first exclusion explains a failure better than the errors that follow from it.
	var refusal, lastErr error
	for range maxExclusions {
		steps, err = w.manager.Resolve(ctx, req)
		if err != nil {
			lastErr = err
			if req.Remove || pkgtool.IsLockError(err) {
				break
			}
			req.Remove = true // retry with removals allowed, to find out which package conflicts
			continue
		}

		review := w.reviewSteps(steps, req.Install)
		if review.problem == nil {
			if err := w.checkKernelFits(steps); err != nil {
				return req, nil, err
			}
			return req, steps, w.checkNoneSkipped(ctx, req, steps)
		}
		lastErr = review.problem
		if len(review.exclude) == 0 {
			break // the same request would get the same solution
		}
		req.Exclude = append(req.Exclude, review.exclude...)
		refusal = cmp.Or(refusal, review.whyExcluded)
	}
	return req, nil, cmp.Or(refusal, lastErr)
}

// stepReview describes what is not permitted in a transaction.
type stepReview struct {
	problem     error              // about the first such step; nil if all steps are permitted
	exclude     []patchspec.Target // the dependencies that another solution must avoid
	whyExcluded error              // about the first of exclude
}

// reviewSteps checks the steps of a transaction, and sets the Reason of those that were not requested.
func (w *worker) reviewSteps(steps []patchspec.Step, requested []patchspec.Target) (review stepReview) {
	for i := range steps {
		s := &steps[i]
		asked := s.To != "" && slices.ContainsFunc(requested, s.Target().SameVersion)
		why := w.checkStep(s, asked)
		if why == nil {
			continue
		}

		review.problem = cmp.Or(review.problem, why)
		if s.To != "" && !asked { // only a dependency can be excluded
			review.exclude = append(review.exclude, s.Target())
			review.whyExcluded = cmp.Or(review.whyExcluded, why)
		}
	}
	return review
}

// requestFor returns the initial request for installing patches.
func (w *worker) requestFor(patches []patchspec.Patch) (req pkgmanager.InstallRequest) {
	for i := range patches {
		req.Install = append(req.Install, patches[i].Target())
	}

	switch {
	case len(w.order.Undo) > 0:
		req.Downgrade = true
	case w.like != nil:
		req.Prefer = w.like.Absent(w.found.Packages)
	default:
		for _, p := range w.report.Patches {
			if p.Wanted || p.Reason == patchspec.Unlisted {
				req.Prefer = append(req.Prefer, p.Target())
			}
		}
	}
	return req
}

// checkStep checks one step against the baseline, the order, the reference hosts and the plan.
// asked is true if the step installs a requested version. For other steps, it can set s.Reason.
func (w *worker) checkStep(s *patchspec.Step, asked bool) error {
	if err := w.checkStepPolicy(s, asked); err != nil {
		return err
	}
	if err := w.like.Permits(s); err != nil {
		return err
	}
	return w.report.Plan.Allows([]patchspec.Step{*s})
}

// checkNoneSkipped returns an error if the package manager has left a requested version out of steps.
func (w *worker) checkNoneSkipped(ctx context.Context, req pkgmanager.InstallRequest, steps []patchspec.Step) error {
	var skipped []patchspec.Target
	for _, t := range req.Install {
		installsTarget := func(s patchspec.Step) bool { return s.To != "" && s.Target().SameVersion(t) }
		if !slices.ContainsFunc(steps, installsTarget) {
			skipped = append(skipped, t)
		}
	}
	if len(skipped) == 0 {
		return nil
	}

	// A skipped version is fine if it is installed already. An error in listing the packages matters
	// only if a version is then not found, and is reported with it.
	packages, listErr := w.manager.Installed(ctx)
	for _, t := range skipped {
		if slices.ContainsFunc(packages, func(p patchspec.Package) bool { return p.SameVersion(t) }) {
			continue
		}
		if req.Downgrade && listErr == nil { // dnf skips what it cannot find
			return pkgmanager.NewAbsentError(t)
		}
		return errors.Join(listErr, fmt.Errorf("the package manager would not install %s %s", t.ID(), t.Version))
	}
	return nil
}

// checkStepPolicy checks one step against the baseline and the order, and explains it in Reason.
func (w *worker) checkStepPolicy(s *patchspec.Step, asked bool) error {
	if asked {
		return nil
	}

	t := s.Target()
	rejected := w.rejects(s)
	if rejected && w.baseline.Block {
		return fmt.Errorf("it would %s, which is rejected", s)
	}
	if patchspec.IsHeld(w.found.Packages, t) {
		return fmt.Errorf("it would %s, which is %s", s, patchspec.HeldReason)
	}
	if err := w.checkPins(s); err != nil {
		return err
	}

	switch {
	case w.keepsUpgradeOf(s.Name):
		return fmt.Errorf("it would %s, which --only leaves out", s)
	case s.Action == patchspec.Downgrade && slices.ContainsFunc(w.earlierVersions(), t.SameVersion):
		s.Reason = "dependency" // an undo may restore any version from before the undone run
	case s.Action == patchspec.Downgrade:
		return fmt.Errorf("it would %s, and patching never downgrades", s)
	case s.To != "" && w.saved.onHold(t, w.found.Compare):
		return fmt.Errorf("it would %s, which was %s", s, patchspec.UndoneReason)
	case s.Action == patchspec.Remove:
		return w.checkRemovalPolicy(s)
	case rejected:
		s.Reason = "dependency (rejected, but not blocked)"
	default:
		s.Reason = "dependency"
	}
	return nil
}

// checkRemovalPolicy is the part of checkStepPolicy for a step that removes a package.
func (w *worker) checkRemovalPolicy(s *patchspec.Step) error {
	t := s.Target()
	addedByUndoneRun := slices.ContainsFunc(w.changesToUndo(), func(c patchspec.Change) bool { return c.From == "" && c.Name == s.Name })
	switch {
	case addedByUndoneRun && !bootCritical(t.Name):
		s.Reason = "the run added it"
		return nil
	case s.Reason != "":
		return nil // part of any upgrade; see Step.Reason
	case patchspec.MatchesList(w.order.Removable, t, nil):
		s.Reason = "conflict"
		return nil
	case len(w.order.Undo) > 0: // an undo has no --allow-remove
		return fmt.Errorf("it would %s; remove or downgrade that package by hand, and undo again", s)
	}

	for _, u := range w.found.Updates[t.ID()] {
		if u.Hold == patchspec.HeldReason || u.Hold == patchspec.PinnedReason {
			return fmt.Errorf("it would %s, whose own update is locked or pinned on this host; release that, or add --allow-remove %s",
				s, t.Name)
		}
	}
	return fmt.Errorf("it would %s; to allow that, add --allow-remove %s", s, t.Name)
}

// rejects reports whether the baseline's list of rejected patches covers a step.
func (w *worker) rejects(s *patchspec.Step) bool {
	t := s.Target()
	if s.Action != patchspec.Remove {
		return patchspec.MatchesList(w.baseline.Rejected, t, w.found.FixedBy(s))
	}

	if patchspec.MatchesList(w.order.Removable, t, nil) || patchspec.MatchesList(w.order.Only, t, nil) {
		return false
	}
	// Only rejecting the whole package, not one version, protects it from removal.
	return patchspec.MatchesList(w.baseline.Rejected, patchspec.Target{Name: t.Name, Arch: t.Arch}, nil)
}
