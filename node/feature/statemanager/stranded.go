package statemanager

// A host is stranded if a failed change has left it drained, and no run is due that could return it to
// service. For example, only the failed version selects it. The host reports that until a rollout
// succeeds there, or an operator releases it.

import (
	"context"
	"maps"
	"slices"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/feature/drain"
	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
)

// isDrained reports whether a change has failed, and has left the host out of service.
func (r *record) isDrained() bool {
	return r != nil && r.Drain != nil && r.Drain.Drained && !r.Drain.inProgress()
}

// strandedRow returns the status of a stranded host. The voters recognize it by its lack of a revision.
func (r *record) strandedRow() inventoryspec.Association {
	row := inventoryspec.Association{
		Name:           r.Name,
		Status:         string(fleet.SyncFailed),
		Reason:         fleet.ReasonDrained + r.Drain.Failure,
		Corrections:    "0",
		RecurringDrift: "0",
	}
	if last := r.last(); last != nil {
		row.Version = inventoryspec.N(last.Version)
		row.Since = time.Unix(0, last.Since.Nanos())
	}
	return row
}

// unassignedRowsLocked returns a row for each association that has left the host drained, and is not in its list.
func (rec *Reconciler) unassignedRowsLocked() (rows []inventoryspec.Association) {
	for _, name := range slices.Sorted(maps.Keys(rec.records)) {
		if r := rec.records[name]; r.isDrained() && rec.list.Find(name) == nil {
			rows = append(rows, r.strandedRow())
		}
	}
	return rows
}

// Release implements runcmd.Config.Release. It forgets that a change has left the host drained or failed.
func (rec *Reconciler) Release(ctx context.Context, name string) runcmd.Outcome {
	if _, ok := rec.acquire(ctx, name); !ok {
		return runcmd.Outcome{State: fleet.Cancelled, Reason: "a run of the association has not ended"}
	}
	defer rec.release(name)

	if rec.drainOf(name).Failure == "" {
		return runcmd.Outcome{State: fleet.Success, Reason: "was not drained"}
	}
	err := rec.holds.Forget(ctx, func(h *drain.Hold) bool { return isHoldOf(name, h) })
	if err == nil {
		err = rec.storeDrain(name, drainNote{})
	}
	if err != nil {
		return runcmd.Outcome{State: fleet.Failed, Code: -1, Reason: err.Error()}
	}
	return runcmd.Outcome{State: fleet.Success, Reason: "released"}
}
