package patch

// An installation has these stages:
//
//  1. Plan and download, while the host is still in service.
//  2. Drain the host: the operator's --before script takes it out of service.
//  3. Install the packages, and reboot if needed.
//  4. Wait for the services, and run the --after script, which returns the host to service.
//
// A reboot or a crash ends the worker process, so its progress is saved on disk as the open run,
// w.saved.Open. The run stays open until its after script succeeds. The same command resumes it
// (install), or a later one cleans it up (finishOpen).
//
// In the worker, o is the order, r the report that is being built, and m the package manager. wu is
// Windows Update, and is nil on other systems.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/textlist"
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
	if len(w.o.Undo) == 0 {
		if err := w.checkAndRepair(ctx); err != nil {
			return nil, err
		}
	}

	patches, err := w.scanAndPlan(ctx)
	if err != nil {
		return nil, err
	}
	if w.wu != nil && w.wu.Source.Offline() {
		return nil, fmt.Errorf("%w; to install from the host's update server, delete %s", pkgmanager.ErrScanOnly, w.wu.Source.Catalogue)
	}

	patches = w.fetchPatches(ctx, patches)
	if len(patches) == 0 && !w.shouldReboot() {
		w.applyFailures()
		return nil, cmp.Or(context.Cause(ctx), w.undoProblem())
	}

	// An earlier run that is still open has left the host drained. Inherit its after script, unless
	// this order has its own.
	afterFrom := ""
	if old := w.saved.Open; old != nil && len(w.o.After) == 0 {
		if err := w.checkAfterScriptRetry(old); err != nil {
			return nil, fmt.Errorf("nothing was installed: an earlier --after script failed: %w", err)
		}
		w.o.After = old.Order.After
		afterFrom = old.afterCommand()
	}

	drains := len(w.o.Before) > 0 || len(w.o.After) > 0
	open := &Run{
		Order:     w.o,
		Began:     now(),
		Tried:     patches,
		Failures:  w.failures,
		Plan:      w.r.Plan,
		Unmatched: w.r.Unmatched,
		Drained:   drains,
		AfterFrom: afterFrom,
	}
	open.Watch, err = w.awaitPermit(ctx, drains)
	if err != nil {
		return nil, fmt.Errorf("nothing was installed: %w", err)
	}
	open.Services, err = runningServices(ctx, w.tools)
	if err != nil {
		return nil, err
	}

	w.saved.Open = open
	return open, w.saved.save(w.o.Dir)
}

// checkAndRepair runs the health check that precedes an installation, and then finishes any
// interrupted transaction.
func (w *worker) checkAndRepair(ctx context.Context) error {
	if err := w.checkHealth(ctx, hookscript.Before, 3*hookscript.HealthRetry); err != nil {
		_, scanErr := w.scanAndPlan(ctx) // the status must show what stays missing
		return errors.Join(err, scanErr)
	}

	// An order for patches that this host does not have must not change it, not even by a repair.
	if len(w.o.Only) > 0 {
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

		err = w.m.Fetch(ctx, req)
		if err != nil {
			fetchErr = err
		}
		return err
	})
}

// shouldReboot reports whether a reboot is needed, allowed and planned. A run started by an older
// release has no plan, and skips that last check.
func (w *worker) shouldReboot() bool {
	if len(w.r.Reboot) == 0 || !w.o.mayReboot() {
		return false
	}
	if w.checkSafeToReboot() != nil {
		return false
	}
	return w.r.Plan == nil || len(w.r.Plan.Reboot) > 0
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
	w.r.Plan = open.Plan
	w.r.Unmatched = open.Unmatched
	w.r.Canary = open.Watch > 0
	open.Failures = w.failures // one map, so that later failures are saved with the run

	// The host may be out of service from here on, so failures go through finish. A run that has
	// asked for its reboot has already made its changes.
	if !open.Restarts {
		if err := w.drainAndInstall(ctx, open); err != nil {
			return false, w.finishInstall(ctx, err)
		}
	}
	if err := w.scan(ctx); err != nil {
		return false, w.finishInstall(ctx, err)
	}
	if w.wu != nil {
		w.verifyUpdates(open)
	}

	if !open.Restarts && len(w.r.Reboot) > 0 {
		if w.shouldReboot() {
			open.Restarts = true
			if err := w.saved.save(w.o.Dir); err != nil {
				// The resumed run would not know that it has rebooted, and could do so again.
				open.Restarts = false
				return false, w.finishInstall(ctx, fmt.Errorf("not rebooted, because the state cannot be saved: %w", err))
			}
			return true, nil
		}

		if err := w.checkSafeToReboot(); err != nil {
			w.note("not rebooted, because %v", err)
		} else if w.o.mayReboot() {
			w.note("not rebooted, because the plan had no reboot; install again to reboot")
		}
		w.saved.LastNoReboot = now()
	}

	return false, w.verifyAndFinish(ctx, open)
}

// verifyAndFinish watches the services, returns the host to service, and runs the health check.
func (w *worker) verifyAndFinish(ctx context.Context, open *Run) error {
	w.noteEndOfSupport() // after a reboot, the report no longer has the notes of scanAndPlan
	w.applyFailures()
	watch := time.Duration(max(w.o.Watch, open.Watch)) * time.Second
	stopped, watchErr := awaitServices(ctx, w.tools, open.Services, watch)
	w.r.Stopped = stopped

	cause := errors.Join(watchErr, w.rebootProblem(open), w.undoProblem())
	if err := w.finishInstall(ctx, cause); err != nil {
		return err
	}
	if w.r.Problem() != "" {
		return nil // the report already shows a failure
	}

	err := w.checkHealth(ctx, hookscript.After, serviceStart+watch)
	if err != nil && len(w.o.Undo) > 0 {
		return fmt.Errorf("the earlier versions are installed, but %w", err)
	}
	return err
}

// rebootProblem returns an error if the requested reboot did not happen, or booted the old kernel.
func (w *worker) rebootProblem(open *Run) error {
	switch {
	case w.o.NoReboot != "":
		return errors.New(w.o.NoReboot)
	case open.Restarts && len(w.r.Reboot) > 0 && strings.HasSuffix(w.r.Reboot[0], oldKernelRuns):
		return fmt.Errorf("the host booted its old kernel: %s; check the boot loader", w.r.Reboot[0])
	}
	return nil
}

// drainAndInstall takes the host out of service, installs what is left of a run, and records it.
func (w *worker) drainAndInstall(ctx context.Context, open *Run) error {
	if !open.Ready {
		if err := w.runScript(ctx, hookscript.Before, w.o.Before); err != nil {
			return fmt.Errorf("nothing was installed: the --before script failed: %w", err)
		}
	}

	// Save the package list first, so that the changes can be recorded even after a crash.
	if open.Before == nil {
		packages, err := w.m.Installed(ctx)
		if err != nil {
			return err
		}
		open.Before = patchspec.PackageLines(packages)
	}
	open.Ready = true
	if err := w.saved.save(w.o.Dir); err != nil {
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

	w.installAll(ctx, patches)
	w.record(context.WithoutCancel(ctx), open)
	return errors.Join(context.Cause(ctx), w.saved.save(w.o.Dir))
}

// repairDatabase has the package manager finish an interrupted transaction. The repair may
// change packages only as the open run planned. Like a transaction, it cannot be canceled.
func (w *worker) repairDatabase(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}

	ctx = context.WithoutCancel(ctx)
	w.recordAllUnfinished(ctx)
	if err := w.runWithProgress(func() error { return w.m.RepairDatabase(ctx, w.checkRepairSteps) }); err != nil {
		w.note("the package database needs repair: %v", err)
	}
}

// checkRepairSteps rejects the steps of a repair that the open run did not plan. Without one, it rejects all.
func (w *worker) checkRepairSteps(steps []patchspec.Step) error {
	if w.saved.Open == nil {
		return new(patchspec.Plan).Allows(steps)
	}
	return w.saved.Open.Plan.Allows(steps)
}

// installAll installs patches. If that fails, it installs as many of them as it can.
func (w *worker) installAll(ctx context.Context, patches []patchspec.Patch) {
	if len(patches) == 0 || ctx.Err() != nil {
		return
	}
	if w.wu != nil {
		w.installUpdates(ctx, patches)
		return
	}

	// The errors below do not end the function, because a failed transaction can still have installed
	// some patches. They become the reasons in w.failures for the others.
	resolved, err := w.installTogether(ctx, patches)
	if ctx.Err() != nil {
		return
	}

	var repairErr error
	if err != nil && !pkgtool.IsLockError(err) {
		repairErr = w.runWithProgress(func() error { return w.m.RepairDatabase(context.WithoutCancel(ctx), w.checkRepairSteps) })
	}

	// The package database decides what was installed, not the exit code.
	packages, listErr := w.m.Installed(ctx)
	unresolvable := err != nil && !resolved && !pkgtool.IsLockError(err)
	for _, p := range patches {
		switch {
		case patchspec.HasInstalled(packages, p.Target()):
			delete(w.failures, p.Name)
		case unresolvable && w.failures[p.Name] != "":
			// It needs the other patches, so keep the reason why they failed together.
		case err != nil:
			w.failures[p.Name] = packageError(p.Name, err, repairErr)
		case listErr != nil:
			w.failures[p.Name] = "cannot verify the installation: " + listErr.Error()
		default:
			w.failures[p.Name] = "the package manager reported success but did not install it"
		}
	}

	if err == nil {
		return
	}
	w.explainBrokenDependencies(packages, err, repairErr)

	if len(patches) == 1 {
		return
	}
	if listErr != nil || pkgtool.IsLockError(err) {
		return // a smaller transaction would not help
	}

	// Retry while that makes progress. Otherwise bisect, to isolate the patches that fail.
	rest := patchesLeftToInstall(patches, packages)
	if len(rest) < len(patches) {
		w.installAll(ctx, rest)
		return
	}
	w.installAll(ctx, rest[:len(rest)/2])
	w.installAll(ctx, rest[len(rest)/2:])
}

// installTogether installs patches in one transaction, and retries while the package manager is
// locked. resolved reports whether the last attempt found a transaction to run.
func (w *worker) installTogether(ctx context.Context, patches []patchspec.Patch) (resolved bool, err error) {
	// Resolve before every attempt: the previous lock holder may have changed the packages.
	err = pkgtool.RetryWhileLocked(ctx, func() error {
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
		unpacked := func(q patchspec.Package) bool { return q.SameVersion(p.Target()) && q.Broken != patchspec.CutOff }
		return slices.ContainsFunc(packages, unpacked)
	})
}

// applyFailures marks patches that were attempted but are still missing as Failed, as SSM does.
// It also ranks the failures, so that the report's Problem names the worst.
func (w *worker) applyFailures() {
	for i := range w.r.Patches {
		p := &w.r.Patches[i]
		p.Damage = assessDamage(w.found.Packages, p.Name)

		why := w.failures[p.Name]
		outstanding := p.State == patchspec.Missing || p.State == patchspec.Failed
		if why == "" || !outstanding {
			continue
		}

		w.r.Counts[p.State]--
		w.r.Counts[patchspec.Failed]++
		p.State = patchspec.Failed
		p.Reason = why
	}
	w.r.Sort()
}

// finishInstall returns the host to service, even if the run was canceled. cause is why the
// installation failed, if it did; finishInstall joins its own error to it.
func (w *worker) finishInstall(ctx context.Context, cause error) error {
	if ctx.Err() != nil { // the run may have been cancelled before it repaired the package database
		last, cancel := w.cleanupContext(ctx)
		w.repairDatabase(last)
		if err := w.scan(last); err != nil {
			w.r.Notes = append(w.r.Notes, err.Error())
		}
		cancel()
	}

	ctx, cancel := w.cleanupContext(ctx)
	defer cancel()

	open := w.saved.Open
	w.record(ctx, open)
	w.recordReboot(open)
	w.r.Drained = ""

	// If only the after script is being repeated, the run's result is already stored.
	if !open.Failed {
		open.Problem = w.r.Problem()
		if cause != nil {
			open.Problem = cause.Error()
		}
		w.saved.keepHealth(&open.Order)
		if open.Problem != "" {
			w.saved.Trouble = open.Problem
			w.saved.Unchecked = textlist.Union(w.saved.Unchecked, open.Services)
		}
	}

	w.runAfterScript(ctx, open)
	return errors.Join(cause, w.saved.save(w.o.Dir))
}

// runAfterScript closes the open run if its after script succeeds. Otherwise it reports the host
// as drained.
func (w *worker) runAfterScript(ctx context.Context, open *Run) {
	w.afterErr = w.checkAfterScriptRetry(open)
	if w.afterErr == nil {
		w.afterErr = w.scriptRunner().RunAfter(ctx, strings.Join(open.Order.After, "\n"), open.Problem)
	}
	if w.afterErr != nil {
		// The run stays open, so that the script is tried again.
		open.Failed = true
		w.r.Drained = "the --after script failed: " + w.afterErr.Error()
		if open.Problem != "" {
			w.r.Drained = open.Problem + "; " + w.r.Drained
		}
	} else {
		w.saved.Open = nil
	}
}

// cleanupContext returns a context for work that must happen even after ctx is canceled.
func (w *worker) cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx.Err() == nil {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(context.WithoutCancel(ctx), cleanupTime)
}

// finishOpen completes an installation that another command left open.
func (w *worker) finishOpen(ctx context.Context) error {
	w.repairDatabase(ctx)
	if err := w.scan(ctx); err != nil { // needed to record whether the host rebooted
		w.note("%v", err)
	}

	// Failed means that only the after script is left. Otherwise, the run was interrupted.
	open := w.saved.Open
	if !open.Failed {
		// The services may still be starting. Only wait here: reportServicesStillDown checks them.
		const noWatch = 0
		if _, err := awaitServices(ctx, w.tools, open.Services, noWatch); err != nil {
			w.note("%v", err)
		}
		return w.finishInstall(ctx, fmt.Errorf("command %s was interrupted on this host, and has now been cleaned up", open.Order.Command))
	}

	// A corrected after script replaces the one that failed, but only if the before script is the
	// same. Otherwise it would not undo this drain.
	if w.o.Operation == patchspec.Install && len(w.o.After) > 0 && slices.Equal(w.o.Before, open.Order.Before) {
		open.Order.After = w.o.After
		open.AfterFrom = w.o.Command
	}

	// The "after" script may keep the host drained if it is told that the installation failed, so
	// clear the problem once the host is repaired.
	down, err := w.servicesLeftDown(ctx)
	servicesUp := err == nil && len(down) == 0
	packagesIntact := w.found != nil && w.r.Counts[patchspec.Failed] == 0
	if servicesUp && packagesIntact {
		open.Problem = ""
	}
	return w.finishInstall(ctx, nil)
}

// packageError returns the part of errs that mentions a package, or else the first error. For nginx
// and "cannot unpack curl; cannot configure nginx", that is "cannot configure nginx".
func packageError(name string, errs ...error) string {
	name, _ = patchspec.SplitID(name)
	for _, err := range errs {
		if err == nil {
			continue
		}
		for part := range strings.FieldsFuncSeq(err.Error(), func(r rune) bool { return r == ';' || r == '\n' }) {
			if strings.Contains(part+" ", " "+name+" ") {
				return pkgtool.MentionFullDisk(strings.TrimSpace(part), err.Error())
			}
		}
	}
	return errs[0].Error()
}
