package statemanager

import (
	"context"
	"errors"
	"time"

	"fleet/node/feature/drain"
	"fleet/node/spec/association"
)

// adoptOldDrains makes the holds agree with the records that release 0.6.0 wrote last. That release had no
// holds. It reads only a record's Drain, which therefore still says whether the host is out of service.
func (rec *Reconciler) adoptOldDrains(ctx context.Context, list *association.List) (err error) {
	for name, r := range rec.records {
		if r.HasHolds {
			continue
		}

		var adoptErr error
		if r.Drain != nil && r.Drain.Drained {
			adoptErr = rec.holds.Adopt(ctx, rec.oldHold(r, list.Find(name)))
		} else {
			// After a rollback, that release may have returned the host to service.
			adoptErr = rec.holds.Forget(ctx, func(h *drain.Hold) bool { return isHoldOf(name, h) && !h.Waiting })
		}
		r.HasHolds = adoptErr == nil
		err = errors.Join(err, adoptErr)
	}
	return err
}

// oldHold returns the hold for a drained record. assigned may be nil.
func (rec *Reconciler) oldHold(r *record, assigned *association.Assignment) drain.Hold {
	hooks := association.Hooks{After: r.Drain.After}
	if assigned != nil {
		if job, err := rec.files.job(assigned.Job); err == nil && association.HooksIn(job.Parameters).Drains() {
			hooks = association.HooksIn(job.Parameters)
		}
	}

	h := newHold(r.Name, r.Drain.Run, hooks)
	h.ScriptsUnknown = !hooks.Drains()
	if last := r.last(); last != nil {
		h.Since = time.Unix(0, last.Started.Nanos())
	}
	if !r.Drain.inProgress() {
		h.Failure = "the --after script failed"
	}
	if r.Drain.DrainedAgain {
		h.Failure = "the health check failed"
		h.Sick = true
		h.LastTrial = rec.host.Now()
	}
	return *h
}
