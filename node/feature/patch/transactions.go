package patch

// This file installs patches through the package manager. It first tries all of them in one
// transaction. One bad package must not block the others, so after a failure it repairs the package
// database, and retries the rest in smaller groups. Failures are not returned: w.failures has the
// reason for each package, and applyFailures copies those to the report.

import (
	"context"
	"slices"
	"strings"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// installAll installs patches. If that fails, it installs as many of them as it can.
func (w *worker) installAll(ctx context.Context, patches []patchspec.Patch) {
	if len(patches) == 0 || ctx.Err() != nil {
		return
	}
	if w.windowsUpdate != nil {
		w.installUpdates(ctx, patches)
		return
	}

	attempt := w.attemptInstall(ctx, patches)
	if attempt == nil {
		return // the command was canceled
	}
	w.updateFailures(patches, attempt)
	for _, group := range attempt.groupsToRetry(patches) {
		w.installAll(ctx, group)
	}
}

// installAttempt is the outcome of one transaction.
type installAttempt struct {
	resolved   bool  // the package manager found a transaction to run
	installErr error // from resolving or running the transaction
	repairErr  error // from repairing the package database after installErr

	output string // of the transaction

	packages []patchspec.Package // what is installed afterward
	listErr  error               // from listing packages
}

// attemptInstall runs one transaction, and returns nil if ctx is canceled meanwhile. It continues
// after an error, because a failed transaction can still have installed some patches.
func (w *worker) attemptInstall(ctx context.Context, patches []patchspec.Patch) *installAttempt {
	attempt := new(installAttempt)
	attempt.output, attempt.installErr = w.tools.Capture(func() (err error) {
		attempt.resolved, err = w.installTogether(ctx, patches)
		return err
	})
	if ctx.Err() != nil {
		return nil
	}

	if attempt.failedOnPackages() {
		attempt.repairErr = w.runWithProgress(func() error {
			return w.manager.RepairDatabase(context.WithoutCancel(ctx), w.checkRepairSteps)
		})
	}
	attempt.packages, attempt.listErr = w.manager.Installed(ctx)
	return attempt
}

// failedOnPackages reports whether the attempt failed, and not merely because another process had
// locked the package manager.
func (a *installAttempt) failedOnPackages() bool {
	return a.installErr != nil && !pkgtool.IsLockError(a.installErr)
}

// updateFailures records in w.failures why an attempt did not install each of its patches. The
// package database decides what was installed, not the exit code.
func (w *worker) updateFailures(patches []patchspec.Patch, attempt *installAttempt) {
	unresolvable := attempt.failedOnPackages() && !attempt.resolved
	for _, p := range patches {
		switch {
		case patchspec.HasInstalled(attempt.packages, p.Target()):
			delete(w.failures, p.Name)
		case unresolvable && w.failures[p.Name] != "":
			// It needs the other patches, so keep the reason why they failed together.
		case attempt.installErr != nil:
			w.failures[p.Name] = attempt.explain(p.Name)
		case attempt.listErr != nil:
			w.failures[p.Name] = "cannot verify the installation: " + attempt.listErr.Error()
		default:
			w.failures[p.Name] = "the package manager reported success but did not install it"
		}
	}

	if attempt.installErr != nil {
		w.explainBrokenDependencies(attempt)
	}
}

// groupsToRetry returns the groups of the attempted patches that each get another transaction.
// Every group is smaller than patches, so the retries end.
func (a *installAttempt) groupsToRetry(patches []patchspec.Patch) [][]patchspec.Patch {
	if !a.failedOnPackages() || len(patches) == 1 {
		return nil
	}
	if a.listErr != nil {
		return nil // it is unknown which patches are left
	}
	if pkgmanager.IsKilledScript(a.installErr) {
		return nil // another transaction would start the script again
	}

	// Retry while that makes progress. Otherwise bisect, to isolate the patches that fail.
	rest := patchesLeftToInstall(patches, a.packages)
	if len(rest) < len(patches) {
		return [][]patchspec.Patch{rest}
	}
	half := len(rest) / 2
	return [][]patchspec.Patch{rest[:half], rest[half:]}
}

// installTogether installs patches in one transaction, and retries while the package manager is
// locked. resolved reports whether the last attempt found a transaction to run.
func (w *worker) installTogether(ctx context.Context, patches []patchspec.Patch) (resolved bool, err error) {
	// Resolve before every attempt: the previous lock holder may have changed the packages.
	err = w.tools.RetryWhileLocked(ctx, func() error {
		req, _, err := w.resolve(ctx, patches)
		resolved = err == nil
		if err != nil {
			return err
		}
		return w.runWithProgress(func() error { return w.transact(ctx, req) })
	})
	return resolved, err
}

// patchesLeftToInstall returns the patches that are not installed, or whose unpacking was cut off.
// One that failed during configuration is not retried.
func patchesLeftToInstall(patches []patchspec.Patch, packages []patchspec.Package) []patchspec.Patch {
	return slices.DeleteFunc(slices.Clone(patches), func(p patchspec.Patch) bool {
		return isFullyUnpacked(p, packages)
	})
}

// isFullyUnpacked reports whether packages has the version that p installs, configured or not.
func isFullyUnpacked(p patchspec.Patch, packages []patchspec.Package) bool {
	for _, pkg := range packages {
		if pkg.SameVersion(p.Target()) && pkg.Broken != patchspec.CutOff {
			return true
		}
	}
	return false
}

// applyFailures marks patches that were attempted but are still missing as Failed, as SSM does.
// It also ranks the failures, so that the report's Problem names the worst.
func (w *worker) applyFailures() {
	for i := range w.report.Patches {
		p := &w.report.Patches[i]
		p.Damage = assessDamage(w.found.Packages, p.Name)

		why := w.failures[p.Name]
		outstanding := p.State == patchspec.Missing || p.State == patchspec.Failed
		if why == "" || !outstanding {
			continue
		}
		p.Reason = why
		if w.report.Plan.IsUncarried(p.Name) {
			continue // it was never attempted
		}

		w.report.Counts[p.State]--
		w.report.Counts[patchspec.Failed]++
		p.State = patchspec.Failed
	}
	w.report.Sort()
}

// packageError returns the part of errs that mentions a package, or else the first error. For nginx
// and "cannot unpack curl; cannot configure nginx", that is "cannot configure nginx".
func packageError(name string, errs ...error) string {
	name, _ = patchspec.SplitID(name)
	isSeparator := func(r rune) bool { return r == ';' || r == '\n' }
	for _, err := range errs {
		if err == nil {
			continue
		}
		for part := range strings.FieldsFuncSeq(err.Error(), isSeparator) {
			// The spaces keep "nginx" from matching "nginx-common".
			if strings.Contains(part+" ", " "+name+" ") {
				return pkgtool.MentionFullDisk(strings.TrimSpace(part), err.Error())
			}
		}
	}
	return errs[0].Error()
}

// repairDatabase has the package manager finish an interrupted transaction. The repair may
// change packages only as the open run planned. Like a transaction, it cannot be canceled.
func (w *worker) repairDatabase(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}

	ctx = context.WithoutCancel(ctx)
	w.recordAllUnfinished(ctx)
	w.repairErr = w.runWithProgress(func() error { return w.manager.RepairDatabase(ctx, w.checkRepairSteps) })
}

// noteFailedRepair reports a repair that failed, unless the order has since replaced the broken packages.
func (w *worker) noteFailedRepair() {
	if w.repairErr == nil {
		return
	}
	changedPackages := w.touched && w.found != nil
	if changedPackages && !w.hasBrokenPackage() {
		return
	}
	w.note("the package database needs repair: %s", strings.ReplaceAll(w.repairErr.Error(), "\n", "; "))
}

// hasBrokenPackage reports whether the last scan found a package that is not completely installed.
func (w *worker) hasBrokenPackage() bool {
	return slices.ContainsFunc(w.found.Packages, func(p patchspec.Package) bool { return p.Broken != "" })
}

// checkRepairSteps rejects the steps of a repair that the open run did not plan. Without one, it rejects all.
func (w *worker) checkRepairSteps(steps []patchspec.Step) error {
	if w.saved.Open == nil {
		return new(patchspec.Plan).Allows(steps)
	}
	return w.saved.Open.Plan.Allows(steps)
}
