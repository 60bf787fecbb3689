package patch

// This file ends an installation, whether it succeeded, failed or was interrupted.
//
// The operator's --before script may have drained the host, which means taking it out of service. The
// --after script must therefore run in every case. Until it succeeds, the installation stays on disk
// as the open run, w.saved.Open. Run.Failed means that this script is all that is left to do: it
// failed, or the host was drained again (unhealthy.go). A failure of the installation itself is in
// Run.Problem.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
	"fleet/node/system/hookscript"
)

// finishInstall returns the host to service, even if the run was canceled. cause is why the
// installation failed, if it did; finishInstall joins its own error to it.
func (w *worker) finishInstall(ctx context.Context, cause error) error {
	open := w.saved.Open
	if ctx.Err() != nil && !open.Order.RebootOnly {
		w.repairAfterCancel(ctx)
	}

	ctx, cancel := w.cleanupContext(ctx)
	defer cancel()

	w.record(ctx, open)
	w.recordReboot(open)
	w.report.Drained = ""

	repeatsAfterScript := open.Failed // the first attempt has stored the run's result
	if !repeatsAfterScript {
		w.storeRunResult(open, cause)
	}

	w.runAfterScript(ctx, open)
	return errors.Join(cause, w.saved.save(w.order.Dir))
}

// repairAfterCancel repairs the package database and scans it, which a canceled run may have skipped.
func (w *worker) repairAfterCancel(ctx context.Context) {
	ctx, cancel := w.cleanupContext(ctx)
	defer cancel()

	w.repairDatabase(ctx)
	if err := w.scan(ctx); err != nil {
		w.report.Notes = append(w.report.Notes, err.Error())
	}
}

// storeRunResult adds the outcome of a run to the host's state. After a failure, that includes the
// services that were running beforehand, so that later commands can check them.
func (w *worker) storeRunResult(open *Run, cause error) {
	open.Problem = w.report.Problem()
	if cause != nil {
		open.Problem = cause.Error()
	}

	w.saved.keepHealth(&open.Order)
	w.saved.beginProbation(open)
	if open.Problem != "" {
		w.saved.Trouble = open.Problem
		w.saved.Unchecked = textlist.Union(w.saved.Unchecked, open.Services)
		w.saved.MayVanish = textlist.Union(w.saved.MayVanish, open.MayVanish)
		w.saved.WatchSeconds = max(w.saved.WatchSeconds, int(open.watchPeriod().Seconds()))
	}
}

// runAfterScript closes the open run if its after script succeeds. Otherwise it reports the host
// as drained.
func (w *worker) runAfterScript(ctx context.Context, open *Run) {
	w.afterErr = w.checkAfterScriptRetry(open)
	if w.afterErr == nil {
		err := w.scriptRunner().RunAfter(ctx, strings.Join(open.Order.After, "\n"), open.Problem)
		w.afterErr = w.withoutOutput(hookscript.After, err)
	}
	if w.afterErr != nil {
		// The run stays open, so that the script is tried again.
		open.Failed = true
		w.report.Drained = "the --after script failed: " + w.afterErr.Error()
		if open.Problem != "" {
			w.report.Drained = open.Problem + "; " + w.report.Drained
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
	open := w.saved.Open
	if !open.Order.RebootOnly {
		w.repairDatabase(ctx)
		if err := w.scan(ctx); err != nil { // needed to record whether the host rebooted
			w.note("%v", err)
		}
	}

	if open.Failed {
		return w.retryAfterScript(ctx, open)
	}

	// The run was interrupted, and the services may still be starting. Only wait for them here:
	// reportServicesStillDown checks them.
	const noWatch = 0
	if _, err := awaitServices(ctx, w.tools, open, noWatch); err != nil {
		w.note("%v", err)
	}
	return w.finishInstall(ctx, fmt.Errorf("command %s was interrupted on this host, and has now been cleaned up", open.Order.Command))
}

// retryAfterScript finishes a run that is open only because its after script or its health check failed.
func (w *worker) retryAfterScript(ctx context.Context, open *Run) error {
	// A corrected after script replaces the one that failed, but only if the before script is the
	// same. Otherwise it would not undo this drain.
	if w.order.Operation == patchspec.Install && len(w.order.After) > 0 && slices.Equal(w.order.Before, open.Order.Before) {
		open.Order.After = w.order.After
		open.AfterFrom = w.order.Command
	}

	// The "after" script may keep the host drained if it is told that the installation failed, so
	// clear the problem once the host is repaired.
	down, err := w.servicesLeftDown(ctx, w.saved.recheckPeriod())
	servicesUp := err == nil && len(down) == 0
	packagesIntact := open.Order.RebootOnly || (w.found != nil && w.report.Counts[patchspec.Failed] == 0)
	if servicesUp && packagesIntact {
		open.Problem = ""
	}
	if open.Unhealthy {
		return w.retryUnhealthyRun(ctx, open)
	}
	return w.finishInstall(ctx, nil)
}
