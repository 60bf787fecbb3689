package statemanager

// What a host reports: the status of each association in its inventory, and its runs on request.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/inventoryspec"
)

const maxReportedChanges = 500 // bytes

type collector struct{ reconciler *Reconciler }

func (collector) Type() string { return inventoryspec.AssociationType }

func (c collector) Collect(context.Context) (inventoryspec.Content, error) {
	return inventoryspec.Rows(c.reconciler.Status()), nil
}

// Status returns a row for each association of this host.
func (rec *Reconciler) Status() []inventoryspec.Association {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	return rec.statusLocked()
}

func (rec *Reconciler) statusLocked() (rows []inventoryspec.Association) {
	for i := range rec.list.Assignments {
		rows = append(rows, rec.situationLocked(&rec.list.Assignments[i]).row())
	}
	return append(rows, rec.unassignedRowsLocked()...)
}

// reportLocked asks for a new inventory report if a status has changed.
func (rec *Reconciler) reportLocked() {
	if rows := rec.statusLocked(); !slices.Equal(rows, rec.reported) {
		rec.reported = rows
		rec.inventory.Refresh(inventoryspec.AssociationType)
	}
}

// row returns the inventory row for one association of this host. Its status is that of the last
// finished run of the assigned revision. If there is none, or if that run may no longer describe the
// host, the status is normally unknown, and Reason explains why.
func (s *situation) row() inventoryspec.Association {
	row := inventoryspec.Association{
		Name:           s.Name,
		Version:        inventoryspec.N(s.Version),
		Revision:       s.Revision,
		Severity:       s.Severity,
		Status:         string(fleet.SyncUnknown),
		Corrections:    "0",
		RecurringDrift: "0",
	}

	// Besides the time of the next run, plan returns why the last result cannot be relied on, such as
	// "it has not run since the host booted". That text is empty if the result is current.
	next, whyUnknown := s.plan()
	if next.IsZero() && s.record.isDrained() {
		return s.record.strandedRow()
	}
	row.Reason = whyUnknown

	result := s.record.lastOf(s.Revision)
	if result == nil {
		return row
	}
	describeChanges(&row, result, s.now)
	if whyUnknown != "" {
		return row
	}

	// A rollout runs a new revision on hosts before it is assigned to them. If the rollout fails, a
	// recurring schedule applies the assigned revision again, but one such as "once" does not. The host
	// then stays as the rollout left it, and the earlier result no longer describes it.
	if last := s.record.last(); last.Revision != s.Revision {
		row.Reason = fmt.Sprintf("the host last ran a change that is not active (version %d)", last.Version)
		if last.Status == fleet.SyncFailed {
			row.Status = string(fleet.SyncFailed)
			row.Reason += ": " + last.Reason
			row.Since = time.Unix(0, last.Since.Nanos())
		}
		return row
	}

	// The same holds until the run that applies the assigned revision again has ended.
	if s.record.lastEnded().Revision != s.Revision {
		row.Reason = reasonUndoing
		return row
	}

	row.Status = string(result.Status)
	row.Reason = result.Reason
	row.Since = time.Unix(0, result.Since.Nanos())
	row.Parameters = result.Reads.String()
	if result.Reads.Incomplete {
		row.Reason = cmp.Or(row.Reason, reasonTooManyReads)
	}
	return row
}

// describeChanges fills in what a run changed, and the recent corrections. A correction is a run
// that had to change the host although the same revision had been applied before.
func describeChanges(row *inventoryspec.Association, result *run, now time.Time) {
	changes := result.Changes
	if corrections := result.corrections(now); len(corrections) > 0 {
		row.LastCorrected = time.Unix(0, corrections[len(corrections)-1].Nanos())
		row.Corrections = inventoryspec.N(len(corrections))
		row.RecurringDrift = inventoryspec.Yes(len(corrections) >= fleet.RecurringDrift)

		// If this run had nothing to change, show what the last correction changed.
		if result.Status == fleet.SyncInSync {
			changes = result.Corrected
		}
	}
	row.Changes = clean(strings.Join(changes, "; "), maxReportedChanges)
}

// Runs returns the recent runs of an association, and the time of the next.
func (rec *Reconciler) Runs(name string) *rpc.RunsResponse {
	rec.mu.Lock()
	defer rec.mu.Unlock()

	resp := &rpc.RunsResponse{}
	if r := rec.records[name]; r != nil {
		for _, old := range slices.Backward(r.Runs) {
			resp.Runs = append(resp.Runs, old.AssociationRun)
		}
	}
	if a := rec.list.Find(name); a != nil {
		if next, _ := rec.situationLocked(a).plan(); !next.IsZero() {
			resp.Next = next.UnixNano()
		}
	}
	return resp
}

// History returns all runs of an association that the host remembers, without their changes and output.
func (rec *Reconciler) History(name string) *rpc.RunsResponse {
	rec.mu.Lock()
	defer rec.mu.Unlock()

	r := rec.records[name]
	if r == nil {
		return &rpc.RunsResponse{}
	}

	runs := slices.Clone(r.Earlier)
	for _, kept := range r.Runs {
		kept.Changes, kept.Output = nil, ""
		runs = append(runs, kept.AssociationRun)
	}
	slices.SortStableFunc(runs, byStart)
	slices.Reverse(runs)
	return &rpc.RunsResponse{Runs: runs, Began: r.Began}
}
