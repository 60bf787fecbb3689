package raftfsm

// This file saves and restores the audit trail's part of a snapshot. The lines themselves are stored
// elsewhere. The state holds only the head of the trail: the number (Seq) and hash of its last line.
//
// r.step is the state that is being loaded, and r.old is the one that this replica already has.

import (
	"errors"
	"fmt"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// emitAuditRows writes the head of the trail, and the tables that depend on it, to a snapshot.
func emitAuditRows(v state.View, emit func(table string, row any) error) error {
	head := v.Audit()
	if head.Seq == 0 {
		return nil
	}
	if err := emit(tableAudit, &head); err != nil {
		return err
	}

	if err := emitAll(emit, tableConditions, v.Conditions("")); err != nil {
		return err
	}
	return emitAll(emit, tableDeliveries, v.Deliveries())
}

func (r *restorer) loadAudit(row *state.Audit) error {
	switch {
	case r.step.Audit().Seq != 0:
		return errDuplicateRow
	case row.Seq == 0:
		return errors.New("the snapshot has an audit trail that has not started")
	}
	r.step.PutAudit(*row)
	return nil
}

// checkAudit rejects a snapshot that shortens or replaces the known audit trail, or omits the
// delivery state of a notification.
func (r *restorer) checkAudit() error {
	head, known := r.step.Audit(), r.old.Audit()
	if head.Seq != 0 && r.step.Features() < auditTrailLevel {
		return fmt.Errorf("the snapshot has an audit trail at feature level %d", r.step.Features())
	}

	shortened := head.Seq < known.Seq
	replaced := head.Seq == known.Seq && head.Hash != known.Hash
	if shortened || replaced {
		return fmt.Errorf("the snapshot's audit trail does not continue line %d", known.Seq)
	}

	if r.step.Features() < auditTrailLevel {
		return nil
	}

	// A delivery is a notification's position in the trail. A notification that was stored before the
	// fleet supported them has none.
	const anyPrefix, fromStart, noLimit = "", "", 0
	for _, d := range r.step.Definitions(fleet.NotificationType, anyPrefix, fromStart, noLimit) {
		newest := d.Newest()
		tracked := newest.Stamp > r.step.RolesSince() && !newest.Removed
		if tracked && r.step.Delivery(d.Name) == nil {
			return fmt.Errorf("notification %s has no delivery", d.Name)
		}
	}
	return nil
}
