package patch

// This file takes an installation through its stages. A reboot or a crash ends the worker process,
// so the progress is saved on disk in a Run, which is called the open run (w.saved.Open).
//
//	stage                                            function          saved afterward
//	1. plan and download, while still in service     beginInstall      the open run
//	2. drain the host with the --before script       drainHost         Run.Ready
//	3. install the packages                          drainAndInstall   the package changes
//	4. ask the agent for a reboot, if needed         requestReboot     Run.Restarts
//	5. wait for services, and end the run's hold     verifyAndFinish   no open run
//
// To drain a host is to take it out of service, for example out of a load balancer. The --after
// script reverses that; see holds.go.
//
// When the agent runs the same command again, as it does after a reboot, w.resumed is set, and
// install continues from the saved progress. Any other command cleans the run up with finishOpen.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/spec/patchspec"
	"fleet/node/system/hookscript"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// beginInstall plans an installation, downloads its packages while the host is still in service,
// and stores it as the open run. It returns nil if there is nothing to do.
func (w *worker) beginInstall(ctx context.Context) (*Run, error) {
	if err := checkDiskSpace(); err != nil {
		return nil, err
	}

	// An undo is meant for a host that is not healthy, or has a package that cannot be configured.
	if len(w.order.Undo) == 0 {
		if err := w.checkAndRepair(ctx); err != nil {
			return nil, err
		}
	}

	patches, err := w.scanAndPlan(ctx)
	if err != nil {
		return nil, err
	}
	if w.windowsUpdate != nil && w.windowsUpdate.Source.Offline() {
		return nil, fmt.Errorf("%w; to install from the host's update server, delete %s", pkgmanager.ErrScanOnly, w.windowsUpdate.Source.Catalogue)
	}

	if err := checkPlanFits(w.report.Plan); err != nil {
		return nil, fmt.Errorf("nothing was installed: %w", err)
	}

	patches = w.fetchPatches(ctx, patches)
	if len(patches) == 0 && !w.shouldReboot() {
		w.applyFailures()
		return nil, cmp.Or(context.Cause(ctx), w.undoProblem())
	}

	open, err := w.openRun(ctx, patches)
	if err != nil {
		return nil, fmt.Errorf("nothing was installed: %w", err)
	}
	return open, nil
}

// openRun waits for the leader's permission to leave service, and stores the order as the open run.
func (w *worker) openRun(ctx context.Context, patches []patchspec.Patch) (*Run, error) {
	updated, err := w.updatedServices(ctx)
	if err != nil {
		return nil, err
	}

	drains := w.order.drains()
	open := &Run{
		Order:     w.order,
		Began:     now(),
		Tried:     patches,
		Failures:  w.failures,
		Plan:      w.report.Plan,
		Unmatched: w.report.Unmatched,
		Drained:   drains,
		Updated:   slices.Sorted(maps.Keys(updated)),
	}
	open.Watch, err = w.awaitPermit(ctx, drains, serviceTrials(updated))
	if err != nil {
		return nil, err
	}
	if err := w.rememberServices(ctx, open); err != nil {
		return nil, err
	}

	w.saved.Open = open
	return open, w.saved.save(w.order.Dir)
}

// checkAndRepair runs the health check that precedes an installation, and then finishes any
// interrupted transaction.
func (w *worker) checkAndRepair(ctx context.Context) error {
	if err := w.checkHealthBefore(ctx); err != nil {
		_, scanErr := w.scanAndPlan(ctx) // the status must show what stays missing
		return errors.Join(err, scanErr)
	}

	// An order for patches that this host does not have must not change it, not even by a repair.
	if len(w.order.Only) > 0 {
		if err := w.scan(ctx); err == nil && w.matchesNothing() {
			return nil
		}
	}
	w.repairDatabase(ctx)
	return nil
}

// fetchPatches downloads as many of the patches as it can, and returns those.
func (w *worker) fetchPatches(ctx context.Context, patches []patchspec.Patch) []patchspec.Patch {
	var fetchErr error
	return w.selectFeasible(ctx, patches, func(subset []patchspec.Patch) error {
		req, _, err := w.resolve(ctx, subset)
		if err != nil {
			// After a failed download, patches that need each other are tried separately and do not
			// resolve. Report the download as the cause.
			if fetchErr != nil && !pkgtool.IsLockError(err) {
				return fetchErr
			}
			return err
		}

		err = w.manager.Fetch(ctx, req)
		if err != nil {
			fetchErr = err
		}
		return err
	})
}

// shouldReboot reports whether a reboot is needed, allowed and planned. A run started by an older
// release has no plan, and skips that last check.
func (w *worker) shouldReboot() bool {
	if len(w.report.Reboot) == 0 || !w.order.mayReboot() {
		return false
	}
	if w.checkSafeToReboot() != nil {
		return false
	}
	return w.report.Plan == nil || len(w.report.Plan.Reboot) > 0
}

// install runs or resumes an installation. restart asks for a reboot, after which it is called again.
func (w *worker) install(ctx context.Context) (restart bool, err error) {
	open := w.saved.Open
	if !w.resumed {
		open, err = w.beginInstall(ctx)
		if err != nil {
			return false, err
		}
		if open == nil {
			return false, nil // there is nothing to do
		}
	}

	w.touched = true
	w.report.Plan = open.Plan
	w.report.Unmatched = open.Unmatched
	w.report.Canary = open.Watch > 0
	open.Failures = w.failures // one map, so that later failures are saved with the run

	// The host may be out of service from here on, so failures go through finishInstall.
	rebootRequested := open.Restarts // by an earlier worker, which has completed stages 2 to 4
	if !rebootRequested {
		if err := w.drainAndInstall(ctx, open); err != nil {
			return false, w.finishUnscanned(ctx, open, err)
		}
	}
	if err := w.scan(ctx); err != nil {
		return false, w.finishUnscanned(ctx, open, err)
	}
	if w.windowsUpdate != nil {
		w.verifyUpdates(open)
	}

	needsReboot := len(w.report.Reboot) > 0
	if rebootRequested || !needsReboot {
		return false, w.verifyAndFinish(ctx, open)
	}
	if !w.shouldReboot() {
		w.noteSkippedReboot()
		return false, w.verifyAndFinish(ctx, open)
	}
	if err := w.requestReboot(open); err != nil {
		return false, w.finishInstall(ctx, err)
	}
	return true, nil
}

// finishUnscanned ends a run that failed before it could scan its result, as on a full disk. The report
// is still that of the plan, so it is corrected from the package database.
func (w *worker) finishUnscanned(ctx context.Context, open *Run, cause error) error {
	w.packagesUnknown = open.Ready
	if !open.Ready || w.found == nil || w.windowsUpdate != nil {
		return w.finishInstall(ctx, cause)
	}

	packages, err := w.manager.Installed(context.WithoutCancel(ctx))
	if err != nil {
		w.note("the patches are listed as they were before the installation: %v", err)
		return w.finishInstall(ctx, cause)
	}
	w.saved.markUnfinished(packages)

	var left []patchspec.Patch
	for _, p := range w.report.Patches {
		if p.State == patchspec.Missing && patchspec.HasInstalled(packages, p.Target()) {
			w.report.Counts[patchspec.Missing]--
			w.report.Counts[patchspec.Installed]++
		} else {
			left = append(left, p)
		}
	}
	w.report.Patches = left
	w.applyFailures()
	return w.finishInstall(ctx, cause)
}

// requestReboot saves that the run is about to reboot. If that fails, the host must not reboot: the
// resumed run would not know that it has rebooted, and could do so again.
func (w *worker) requestReboot(open *Run) error {
	open.Restarts = true
	if err := w.saved.save(w.order.Dir); err != nil {
		open.Restarts = false
		return fmt.Errorf("not rebooted, because the state cannot be saved: %w", err)
	}
	return nil
}

// noteSkippedReboot records that the host needs a reboot, which this run will not make.
func (w *worker) noteSkippedReboot() {
	if err := w.checkSafeToReboot(); err != nil {
		w.note("not rebooted, because %v", err)
	} else if w.order.mayReboot() {
		w.note("not rebooted, because the plan had no reboot; install again to reboot")
	}
	w.saved.LastNoReboot = now()
}

// verifyAndFinish ends an installation that has changed its packages, and rebooted if it had to.
func (w *worker) verifyAndFinish(ctx context.Context, open *Run) error {
	w.noteEndOfSupport() // after a reboot, the report no longer has the notes of scanAndPlan
	w.applyFailures()
	return w.returnToService(ctx, open, errors.Join(w.rebootProblem(open), w.undoProblem()))
}

// returnToService watches the services, runs the after script, and then the health check. problem is
// what has already gone wrong, or nil.
func (w *worker) returnToService(ctx context.Context, open *Run, problem error) error {
	watch := open.watchPeriod()
	stopped, watchErr := awaitServices(ctx, w.tools, open, watch)
	w.report.Stopped = stopped

	err := w.finishInstall(ctx, errors.Join(watchErr, problem))
	if open.Problem != "" {
		return err
	}
	if err == nil && !open.Order.drains() { // otherwise, the health script belongs to the hold
		err = w.checkHealth(ctx, hookscript.After, serviceStart+watch)
	}
	if err != nil && len(w.order.Undo) > 0 {
		return fmt.Errorf("the earlier versions are installed, but %w", err)
	}
	return err
}

// rebootProblem returns an error if the requested reboot did not happen, or booted the old kernel.
func (w *worker) rebootProblem(open *Run) error {
	switch {
	case w.order.NoReboot != "":
		return errors.New(w.order.NoReboot)
	case open.Restarts && len(w.report.Reboot) > 0 && strings.HasSuffix(w.report.Reboot[0], oldKernelRuns):
		return fmt.Errorf("the host booted its old kernel: %s; check the boot loader", w.report.Reboot[0])
	}
	return nil
}

// drainHost runs the --before script, unless it has already succeeded in this run, and saves that
// the host is ready for its packages to change.
func (w *worker) drainHost(ctx context.Context, open *Run) error {
	if !open.Ready {
		if err := w.takeHold(ctx); err != nil {
			return fmt.Errorf("nothing was installed: %w", err)
		}
	}
	if err := w.rememberInstalledPackages(ctx, open); err != nil {
		return err
	}

	open.Ready = true
	return w.saved.save(w.order.Dir)
}

// rememberInstalledPackages keeps the list of packages from before the installation in Run.Before.
// worker.record finds the changes by comparing with that list, which works even after a crash.
func (w *worker) rememberInstalledPackages(ctx context.Context, open *Run) error {
	if open.Before != nil {
		return nil // an interrupted worker saved the list, and may have changed packages since
	}
	packages, err := w.manager.Installed(ctx)
	if err != nil {
		return err
	}
	if w.windowsUpdate == nil {
		w.recordOutsideChanges(packages)
	}
	w.saved.Known = nil // the scan after the installation starts afresh
	open.Before = patchspec.PackageLines(packages)
	return nil
}

// drainAndInstall takes the host out of service, installs what is left of a run, and records it.
func (w *worker) drainAndInstall(ctx context.Context, open *Run) error {
	if err := w.drainHost(ctx, open); err != nil {
		return err
	}

	patches := open.Tried
	if w.resumed {
		w.repairDatabase(ctx)
		if err := w.scan(ctx); err != nil {
			return err
		}
		patches = patchesLeftToInstall(patches, w.found.Packages)
	}

	// Another tool may be waiting for the package manager's lock, so block the versions first.
	if len(w.order.Undo) > 0 {
		w.block(ctx, w.heldVersions())
	}

	w.installAll(ctx, patches)
	w.record(context.WithoutCancel(ctx), open)
	return errors.Join(context.Cause(ctx), w.saved.save(w.order.Dir))
}
