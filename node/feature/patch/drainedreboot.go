package patch

// "fleet reboot" with drain or health scripts runs as an installation that has no packages and always
// reboots. It is stored as the open run, so finish.go and holds.go apply to it, and a scan returns
// a host to service that it has left drained.
//
// It uses no package manager and has no baseline, so its report does not replace that of the last scan.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"fleet/node/lib/textlist"
	"fleet/node/spec/patchspec"
)

// drainAndReboot runs or resumes an order with RebootOnly. Its results are those of install.
func (w *worker) drainAndReboot(ctx context.Context) (restart bool, err error) {
	saved, err := w.loadState(ctx)
	if err != nil {
		return false, err
	}
	if err := w.checkCanReboot(saved); err != nil {
		return false, fmt.Errorf("not rebooted: %w", err)
	}
	w.saved = saved

	w.resumeOrFinishOpenRun(ctx)
	if !w.resumed {
		if err := w.beginReboot(ctx); err != nil {
			return false, fmt.Errorf("not rebooted: %w", err)
		}
	}

	// The host may be out of service from here on, so failures go through finishInstall.
	w.touched = true
	open := w.saved.Open
	if open.Restarts { // an earlier worker has asked for the reboot
		return false, w.verifyReboot(ctx, open)
	}

	if err := w.takeHold(ctx); err != nil {
		return false, w.finishInstall(ctx, fmt.Errorf("not rebooted: %w", err))
	}
	if ctx.Err() != nil {
		return false, w.finishInstall(ctx, context.Cause(ctx))
	}

	open.Ready = true
	open.Order.Boot = w.order.Boot // a power loss may have interrupted the script
	if err := w.requestReboot(open); err != nil {
		return false, w.finishInstall(ctx, err)
	}
	return true, nil
}

// checkCanReboot returns why the order must not start, or nil.
func (w *worker) checkCanReboot(saved *Saved) error {
	switch {
	case w.tools.MacOS:
		return errors.New("--before, --after and --health are not supported on macOS")
	case !w.order.Restarts:
		return errors.New("this agent is not allowed to reboot its host")
	case saved.Open != nil && !saved.Open.Order.RebootOnly:
		return errors.New("a patch installation was interrupted; run fleet patch scan first, or reboot without scripts")
	}
	return nil
}

// beginReboot checks the host's health, and opens the run.
func (w *worker) beginReboot(ctx context.Context) error {
	if err := w.checkHealthBefore(ctx); err != nil {
		return err
	}

	w.report.Plan = new(patchspec.Plan) // no package may change
	_, err := w.openRun(ctx, nil)
	return err
}

// verifyReboot ends a run that has asked for its reboot.
func (w *worker) verifyReboot(ctx context.Context, open *Run) error {
	problem := w.rebootProblem(open)
	if problem == nil && w.order.Boot == open.Order.Boot {
		problem = errors.New("the host did not reboot")
	}
	return w.returnToService(ctx, open, problem)
}

// storeRebootResult records whether the host is fit for service, and leaves its patch status as it is.
func (w *worker) storeRebootResult(ctx context.Context) {
	s, r := w.saved, w.report
	w.reportServicesStillDown(ctx)

	// A reboot does not repair packages, so it cannot clear the trouble that they have caused.
	problem := r.Problem()
	hasFailedPackages := s.Last != nil && s.Last.Counts[patchspec.Failed] > 0
	holds, _ := w.holds().List() // markDrained has reported any error
	mayClearTrouble := !hasFailedPackages && failedHold(holds) == nil
	if w.touched && (problem != "" || mayClearTrouble) {
		s.Trouble = problem
	}

	// Later commands check the services that are down.
	if s.Last != nil {
		s.Last.Stopped, s.Last.StoppedTime, s.Last.StoppedBy = r.Stopped, r.StoppedTime, r.StoppedBy
		if r.Drained != "" || failedHold(holds) == nil {
			s.Last.Drained = r.Drained
		}
	} else {
		s.Unchecked = textlist.Union(s.Unchecked, serviceNames(r.Stopped))
	}
	if err := s.save(w.order.Dir); err != nil {
		r.Error = cmp.Or(problem, "cannot store the result: "+err.Error())
	}

	const remedy = "; repair the host, then run fleet patch scan on it to "
	switch {
	case problem != "" && r.Drained != "":
		r.Error = problem + remedy + "return it to service"
	case problem != "" && w.touched:
		r.Error = problem + remedy + "clear this failure"
	}
}

// writeRebootResult prints what "fleet reboot" shows for a host. A failure is in the command's reason.
func writeRebootResult(out io.Writer, r *patchspec.Report) {
	for _, note := range r.Notes {
		fmt.Fprintln(out, "note:", note)
	}
	if r.Problem() == "" {
		fmt.Fprintln(out, "rebooted")
	}
}
