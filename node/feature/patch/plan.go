package patch

// Planning finds the transaction that an installation would run, without installing anything.
//
// A patch is an update that the baseline or the order asks for. The package manager resolves patches
// into steps, which include the dependencies and removals that they bring. resolve accepts a solution
// only if every step is permitted. One patch without a solution must not block the others, so
// selectFeasible searches for a subset that has one.
//
// In the worker, o is the order, r the report that is being built, and m the package manager. wu is
// Windows Update, and is nil on other systems. found is the result of the last scan.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// scanAndPlan refreshes the sources, scans and plans. It is all that a scan does and the first
// thing that an installation does. It returns the patches in the plan.
func (w *worker) scanAndPlan(ctx context.Context) ([]patchspec.Patch, error) {
	// A failed refresh does not stop the scan, which reports it as a reason for an unknown result.
	w.saved.Refresh = ""
	if err := w.refresh(ctx); err != nil {
		w.saved.Refresh = err.Error()
	}

	clear(w.failures) // left from a scan with the previous package lists
	if err := w.scan(ctx); err != nil {
		return nil, err
	}
	w.noteEndOfSupport()
	if w.unlike != nil { // the host cannot copy the versions in Order.Like, but still reports its scan
		return nil, w.unlike
	}
	if err := w.checkOverrideList(); err != nil {
		return nil, err
	}
	w.recordRepairs()

	choose := w.planPatches
	if len(w.o.Undo) > 0 {
		choose = w.planUndo
	}
	plan, patches := choose(ctx)
	slices.SortFunc(plan.Steps, func(a, b patchspec.Step) int { return strings.Compare(a.Name, b.Name) })
	for _, s := range plan.Steps {
		// Only a step that was not requested has a Reason, and only a removal has no To.
		if s.Reason != "" && s.To != "" {
			w.r.With = append(w.r.With, s.Target().Name+" "+s.To)
		}
	}

	// On a host with apt, an installation first repairs the packages that an earlier one left broken.
	if definition.UsesApt(w.baseline.OperatingSystem) && !w.matchesNothing() {
		for _, p := range w.r.Of(patchspec.Failed) {
			plan.Repair = append(plan.Repair, p.Name)
		}
	}
	w.r.Plan = plan

	// A pending reboot alone justifies rebooting, unless the command found nothing to install
	// because of an unknown result, an unmatched name or an undo.
	needsChanges := w.r.Unknown != "" || len(w.r.Unmatched) > 0 || len(w.o.Undo) > 0
	skipReboot := needsChanges && len(patches) == 0
	if w.o.mayReboot() && !skipReboot {
		expected, err := w.predictRebootReasons(ctx, plan.Steps)
		if err != nil {
			return nil, err
		}
		plan.Reboot = slices.Concat(w.r.Reboot, expected)
	}
	return patches, context.Cause(ctx)
}

// checkOverrideList reports the patterns of Order.Only that match nothing. It returns an error if
// one is an advisory or CVE that may affect the host nevertheless.
func (w *worker) checkOverrideList() error {
	w.r.Unmatched = w.found.Unmatched(w.o.Only)
	for _, name := range w.r.Unmatched {
		if !definition.NamesAdvisory(name) {
			continue
		}
		if err := w.checkAdvisory(name); err != nil {
			if w.unfixable[strings.ToUpper(name)] != "" { // it does match a package, which has no fix
				w.r.Unmatched = slices.DeleteFunc(w.r.Unmatched, func(other string) bool { return other == name })
			}
			return err
		}
	}

	// The patterns that select these CVEs also match packages that can be fixed, so a note is enough.
	for _, id := range slices.Sorted(maps.Keys(w.unfixable)) {
		w.note("%s", w.unfixable[id])
	}
	return nil
}

// planPatches plans the wanted patches.
func (w *worker) planPatches(ctx context.Context) (*patchspec.Plan, []patchspec.Patch) {
	plan := &patchspec.Plan{Steps: []patchspec.Step{}}
	wanted := slices.DeleteFunc(slices.Clone(w.r.Patches), func(p patchspec.Patch) bool { return !p.Wanted })
	patches := w.selectFeasible(ctx, wanted, w.planner(ctx, plan))

	for i := range w.r.Patches {
		p := &w.r.Patches[i]
		withheld := p.Selected && !p.Wanted
		if withheld && w.o.Fixes != nil && len(p.IDs) > 0 { // the host would keep a CVE that the order names
			w.failures[p.Name] = p.Reason
		}
		if w.failures[p.Name] != "" {
			p.Reason = w.failures[p.Name]
			plan.Fails = append(plan.Fails, p.Name)
		}
	}

	// Any package may rebuild the initramfs, so warn of a full /boot even without a new kernel.
	if len(wanted) > 0 && w.wu == nil {
		if err := w.checkBootSpace(); err != nil {
			w.note("%v", err)
		}
	}

	// The prediction can take a request to a peer for each package, so it is made only for a
	// client that may show the plan.
	forClient := w.o.Operation == patchspec.Scan && w.o.JSON
	supportsUndo := w.wu == nil
	if forClient && supportsUndo {
		plan.Irreversible = w.findIrreversible(ctx, plan.Steps)
	}
	return plan, patches
}

// planner returns a try function for selectFeasible. Each successful call overwrites plan.Steps, so the
// plan ends up with the steps for the patches that selectFeasible returns.
func (w *worker) planner(ctx context.Context, plan *patchspec.Plan) func([]patchspec.Patch) error {
	return func(some []patchspec.Patch) error {
		_, steps, err := w.resolve(ctx, some)
		if err == nil {
			plan.Steps = steps
		}
		return err
	}
}

// matchesNothing reports whether the order names patches, and the host has none of them.
func (w *worker) matchesNothing() bool {
	return len(w.o.Only) > 0 && len(w.found.Unmatched(w.o.Only)) == len(w.o.Only)
}

// selectFeasible returns as many patches as try accepts together, and records why the others
// fail. The last successful call of try is for exactly the returned patches.
//
// It tries all patches at once. A group that fails is split in half, and each half is tried together
// with the patches accepted so far, until the ones that fail are isolated.
func (w *worker) selectFeasible(
	ctx context.Context, patches []patchspec.Patch, try func([]patchspec.Patch) error,
) []patchspec.Patch {
	return w.appendFeasible(ctx, nil, patches, try)
}

// appendFeasible appends to accepted those of the candidates that try accepts with it.
func (w *worker) appendFeasible(
	ctx context.Context, accepted, candidates []patchspec.Patch, try func([]patchspec.Patch) error,
) []patchspec.Patch {
	if len(candidates) == 0 || ctx.Err() != nil {
		return accepted
	}
	err := try(slices.Concat(accepted, candidates))
	if err == nil {
		return append(accepted, candidates...)
	}

	// If the error names an unavailable version, there is no need to bisect to find it.
	var available []patchspec.Patch
	for _, p := range candidates {
		if why := pkgmanager.WhyAbsent(err, p.Target()); why != "" {
			w.failures[p.Name] = why
		} else {
			available = append(available, p)
		}
	}
	if len(available) < len(candidates) {
		return w.appendFeasible(ctx, accepted, available, try)
	}

	// While another process has locked the package manager, a smaller group would fail too.
	if len(candidates) == 1 || pkgtool.IsLockError(err) {
		for _, p := range candidates {
			w.failures[p.Name] = err.Error()
		}
		return accepted
	}

	half := len(candidates) / 2
	accepted = w.appendFeasible(ctx, accepted, candidates[:half], try)
	return w.appendFeasible(ctx, accepted, candidates[half:], try)
}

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
		steps, err = w.m.Resolve(ctx, req)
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
	case len(w.o.Undo) > 0:
		req.Downgrade = true
	case w.like != nil:
		req.Prefer = w.like.Absent(w.found.Packages)
	default:
		for _, p := range w.r.Patches {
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
	return w.r.Plan.Allows([]patchspec.Step{*s})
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
	packages, listErr := w.m.Installed(ctx)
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
		return fmt.Errorf("it would %s; to undo both, add %s to --only", s, t.Name)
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
	case patchspec.MatchesList(w.o.Removable, t, nil):
		s.Reason = "conflict"
		return nil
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

	if patchspec.MatchesList(w.o.Removable, t, nil) || patchspec.MatchesList(w.o.Only, t, nil) {
		return false
	}
	// Only rejecting the whole package, not one version, protects it from removal.
	return patchspec.MatchesList(w.baseline.Rejected, patchspec.Target{Name: t.Name, Arch: t.Arch}, nil)
}
