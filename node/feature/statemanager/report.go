package statemanager

// What a host reports: the status of each association in its inventory, and its runs on request.

import (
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
func (k *Reconciler) Status() []inventoryspec.Association {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.statusLocked()
}

func (k *Reconciler) statusLocked() (rows []inventoryspec.Association) {
	for i := range k.list.Assignments {
		rows = append(rows, k.situationLocked(&k.list.Assignments[i]).row())
	}
	return rows
}

// reportLocked asks for a new inventory report if a status has changed.
func (k *Reconciler) reportLocked() {
	if rows := k.statusLocked(); !slices.Equal(rows, k.reported) {
		k.reported = rows
		k.inventory.Refresh(inventoryspec.AssociationType)
	}
}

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
	_, row.Reason = s.plan()
	own := s.record.lastOf(s.Revision)
	if own == nil {
		return row
	}

	changes := own.Changes
	if corrections := own.corrections(s.now); len(corrections) > 0 {
		row.LastCorrected = time.Unix(0, corrections[len(corrections)-1].Nanos())
		row.Corrections = inventoryspec.N(len(corrections))
		row.RecurringDrift = inventoryspec.Yes(len(corrections) >= fleet.RecurringDrift)
		if own.Status == fleet.SyncInSync {
			changes = own.Corrected
		}
	}
	row.Changes = clean(strings.Join(changes, "; "), maxReportedChanges)

	// A result counts only if plan has found no reason to doubt it.
	if row.Reason != "" {
		return row
	}

	// Some schedules, such as once, do not undo a failed rollout. The host then stays as that run left
	// it, and the earlier result of the assigned revision no longer describes it.
	if last := s.record.last(); last.Revision != s.Revision {
		row.Reason = fmt.Sprintf("the host last ran a change that is not active (version %d)", last.Version)
		if last.Status == fleet.SyncFailed {
			row.Status = string(fleet.SyncFailed)
			row.Reason += ": " + last.Reason
			row.Since = time.Unix(0, last.Since.Nanos())
		}
		return row
	}

	row.Status = string(own.Status)
	row.Reason = own.Reason
	row.Since = time.Unix(0, own.Since.Nanos())
	return row
}

// Runs returns the recent runs of an association, and the time of the next.
func (k *Reconciler) Runs(name string) *rpc.RunsResponse {
	k.mu.Lock()
	defer k.mu.Unlock()

	resp := &rpc.RunsResponse{}
	if r := k.records[name]; r != nil {
		for _, old := range slices.Backward(r.Runs) {
			resp.Runs = append(resp.Runs, old.AssociationRun)
		}
	}
	if a := k.list.Find(name); a != nil {
		if next, _ := k.situationLocked(a).plan(); !next.IsZero() {
			resp.Next = next.UnixNano()
		}
	}
	return resp
}
