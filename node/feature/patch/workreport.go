package patch

// This file completes and stores the report of the worker process that scans or patches a host. The
// order is the agent's request to that worker, and w.saved is the host's patch state on disk.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
)

// finishReport completes the report, and stores it unless the order is a preview. failure is why the
// order failed, or nil.
func (w *worker) finishReport(ctx context.Context, failure error) {
	r := w.report
	if failure != nil {
		r.Error = failure.Error()
	}
	r.Ended = now()
	r.Sort()
	if w.saved == nil {
		return // the lock or the state was unavailable, so nothing can be stored
	}

	w.markDrained()
	if w.order.RebootOnly {
		w.storeRebootResult(ctx)
		return
	}

	w.noteFailedRepair()
	w.reportServicesStillDown(ctx)
	if !w.order.Preview {
		// The trouble state is derived from r.Error. Update it before unknown compliance becomes an
		// error below, so that a failing source does not take the host out of service.
		w.updateTroubleState(ctx)
	}
	if failure == nil && w.needsEvidence() && !w.unknownOnlyForSnapshotGap() {
		r.Error = cmp.Or(r.Unknown, r.Error)
	}
	if !w.order.Preview {
		if err := w.saveReport(); err != nil {
			r.Error = cmp.Or(r.Error, "cannot store the result: "+err.Error())
		}
	}

	// The changes are added after saving, because the state already has them.
	for _, c := range w.saved.Changes {
		if c.Command == w.order.Command {
			r.Changes = append(r.Changes, c)
		}
	}
}

// saveReport stores the report, with what is needed to detect later that it is stale.
func (w *worker) saveReport() error {
	w.saved.Last = w.report
	if w.found != nil {
		w.saved.Due = w.due
		w.saved.Packages = digest(w.found.Packages)
		if w.tools.Windows != nil {
			w.saved.Packages = w.tools.Windows.Build
		}
	}
	return w.saved.save(w.order.Dir)
}

// needsEvidence reports whether the order fails if compliance cannot be determined. An order
// for named patches fails only if the sources could not be read, since it does not depend on
// the baseline. An undo never fails for this reason.
func (w *worker) needsEvidence() bool {
	if len(w.order.Undo) > 0 || len(w.order.Release) > 0 {
		return false
	}
	namesPatches := len(w.order.Only) > 0 || len(w.order.Like) > 0 || len(w.order.Hold) > 0
	if !namesPatches {
		return true
	}

	searchIncomplete := w.windowsUpdate != nil && w.windowsUpdate.Last.Incomplete != nil
	return w.saved.Refresh != "" || searchIncomplete
}

func (w *worker) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(w.report.Notes, text) {
		w.report.Notes = append(w.report.Notes, text)
	}
}
