package patch

// This file ends an installation, whether it succeeded, failed or was interrupted.
//
// The operator's --before script may have drained the host, which means taking it out of service. The
// installation stays on disk as the open run, w.saved.Open, until it has tried to reverse that (holds.go).

import (
	"context"
	"errors"
	"fmt"

	"fleet/node/lib/textlist"
)

// finishInstall closes the open run, even if it was canceled, and returns the host to service if it is fit.
// cause is why the installation failed, if it did; finishInstall joins its own error to it.
func (w *worker) finishInstall(ctx context.Context, cause error) error {
	open := w.saved.Open
	if ctx.Err() != nil && !open.Order.RebootOnly {
		w.repairAfterCancel(ctx)
	}

	ctx, cancel := w.cleanupContext(ctx)
	defer cancel()

	w.record(ctx, open)
	w.recordReboot(open)
	w.storeRunResult(open, cause)

	unhealthy := w.endHolds(ctx, open)
	if unhealthy != nil && w.heldBy == nil {
		w.saved.keepHealth(&open.Order) // the host has no scripts to drain it again
	}
	w.saved.Open = nil
	return errors.Join(cause, unhealthy, w.saved.save(w.order.Dir))
}

// repairAfterCancel repairs the package database and scans it, which a canceled run may have skipped.
func (w *worker) repairAfterCancel(ctx context.Context) {
	ctx, cancel := w.cleanupContext(ctx)
	defer cancel()

	w.repairDatabase(ctx)
	if err := w.scan(ctx); err != nil {
		w.packagesUnknown = true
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

	w.saved.Health = nil // a hold has the script of a run that drains the host
	if !open.Order.drains() {
		w.saved.keepHealth(&open.Order)
	}
	w.saved.beginProbation(open)
	if open.Problem != "" {
		w.saved.Trouble = open.Problem
		w.saved.Unchecked = textlist.Union(w.saved.Unchecked, open.Services)
		w.saved.MayVanish = textlist.Union(w.saved.MayVanish, open.MayVanish)
		w.saved.WatchSeconds = max(w.saved.WatchSeconds, int(open.watchPeriod().Seconds()))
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

	// The run was interrupted, and the services may still be starting. Only wait for them here:
	// reportServicesStillDown checks them.
	const noWatch = 0
	if _, err := awaitServices(ctx, w.tools, open, noWatch); err != nil {
		w.note("%v", err)
	}
	return w.finishInstall(ctx, fmt.Errorf("command %s was interrupted on this host, and has now been cleaned up", open.Order.Command))
}
