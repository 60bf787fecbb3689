package patch

// The health script runs after the --after script, because it may need the host to be in service. If it
// fails, this file drains the host again with the --before script, and reopens the run.
//
// The run is then like one whose --after script failed: each later command tries to finish it. It also
// has Run.Unhealthy set, so that the attempt includes the health check.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet/node/spec/patchspec"
	"fleet/node/system/hookscript"
)

// unhealthyReason describes a run that has Unhealthy set.
func (r *Run) unhealthyReason() string {
	return "the health check failed after the " + r.Order.activity()
}

// healthRetryTime is how long a later attempt leaves an unhealthy host in service. A load balancer needs
// part of it to notice a healthy one.
const healthRetryTime = 30 * time.Second

// requireHealth checks the health of a host that a run has returned to service, and drains it again if
// the check fails.
func (w *worker) requireHealth(ctx context.Context, run *Run, timeout time.Duration) error {
	err := w.checkHealth(ctx, hookscript.After, timeout)
	if err == nil || ctx.Err() != nil { // an interrupted check says nothing about the host
		return err
	}
	return errors.Join(err, w.drainAgain(ctx, run))
}

// drainAgain takes an unhealthy host out of service, if the run has the scripts to do and reverse that.
func (w *worker) drainAgain(ctx context.Context, run *Run) error {
	if len(run.Order.Before) == 0 || len(run.Order.After) == 0 {
		return nil
	}

	// The run is saved first, or a crash could leave the host out of service unnoticed.
	run.Failed = true
	run.Unhealthy = true
	w.saved.Open = run
	if err := w.saved.save(w.order.Dir); err != nil {
		w.saved.Open = nil
		return fmt.Errorf("the host is still in service, because its state cannot be saved: %w", err)
	}

	if err := w.runScript(ctx, hookscript.Before, run.Order.Before, hookscript.ResultFailed); err != nil {
		return fmt.Errorf("the host may still be in service, because the --before script failed: %w", err)
	}
	return nil
}

// retryUnhealthyRun returns the host to service, and drains it again unless it is healthy now.
func (w *worker) retryUnhealthyRun(ctx context.Context, run *Run) error {
	installs := w.order.Operation == patchspec.Install
	bringsBeforeScript := installs && slices.Equal(w.order.Before, run.Order.Before)
	if why := w.order.Withdrawn[run.Order.Command]; why != "" && !bringsBeforeScript {
		return fmt.Errorf("the host stays drained: %s; run fleet patch install with the same --before and your own --after", why)
	}
	if installs { // its health script replaces the one that failed
		w.saved.keepHealth(&w.order)
	}
	if w.order.Withdrawn[w.saved.HealthFrom] != "" {
		return nil // updateTroubleState reports that
	}

	if err := w.finishInstall(ctx, nil); err != nil || w.saved.Open != nil {
		return err
	}

	if err := w.awaitHealth(ctx, w.saved.Health, hookscript.After, healthRetryTime); err != nil {
		ctx, cancel := w.cleanupContext(ctx)
		defer cancel()
		return errors.Join(fmt.Errorf("the health check still fails: %w", err), w.drainAgain(ctx, run))
	}
	w.saved.Health = nil
	return nil
}
