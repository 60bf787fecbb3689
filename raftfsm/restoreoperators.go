package raftfsm

// This file restores operators and roles. A snapshot can come from a compromised voter, so they are
// rebuilt from their signed history instead of being copied. Each change in that history is called an
// appointment. It has the request, the signature (Proof) and the time at which it was applied (Stamp).
//
// r.step is the state that is being loaded, and r.old is the one that this replica already has.

import (
	"errors"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// loadAppointment replays an operator or role change through its Apply handler. Changes are
// replayed in log order, so each is authorized against the operators that existed just before
// it.
func (r *restorer) loadAppointment(row *state.Appointment) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.step.Trust() == nil {
		return errors.New("the row precedes trust.json")
	}

	if err := entry.CheckStamp(row.Stamp); err != nil {
		return err
	}
	if all := r.step.Appointments(); len(all) > 0 {
		if last := all[len(all)-1]; row.Index <= last.Index || row.Stamp < last.Stamp {
			return fmt.Errorf("the row is out of order: it follows the later entry %d", last.Index)
		}
	}
	if row.Stamp > r.step.LastStamp() {
		return fmt.Errorf("the request is newer than the snapshot's last entry")
	}

	body, operation, err := appointmentEntry(row)
	if err != nil {
		return err
	}
	if err := body.Check(); err != nil {
		return err
	}

	// An appointment that is new to this replica must not be signed by a root key that the replica
	// knows was replaced. checkAppointments verifies the appointments that the replica already
	// has.
	var oldestAccepted *identity.Trust // nil accepts every root key that the fleet has had
	if row.Kind == entry.KindAppointOperator && r.hasReplayedKnownAppointments() {
		oldestAccepted = r.old.Trust()
	}
	p, by, err := authorizeSince(r.step.View, oldestAccepted, operation, row.Stamp, row.Request, row.Proof)
	if err != nil {
		return err
	}
	if err := r.useProof(proofID{p.Key, p.Nonce}, entryID(row.Kind, row.Index)); err != nil {
		return err
	}
	return r.replayAppointment(row, body, by)
}

// replayAppointment applies a verified appointment at its original log index and time. by is its signer.
func (r *restorer) replayAppointment(row *state.Appointment, body authority, by *fleet.Operator) (err error) {
	s := &step{Txn: r.step.Txn, fleet: r.step.fleet, index: row.Index, stamp: row.Stamp, replay: true}
	switch body := body.(type) {
	case *entry.CreateOperator:
		_, err = createOperator(s, body, by)
	case *entry.DeleteOperator:
		_, err = deleteOperator(s, body, by)
	case *entry.AppointOperator:
		_, err = appointOperator(s, body, by)
	case *entry.PutOperator:
		_, err = putOperator(s, body, by)
	case *entry.Define:
		err = s.defineRoles(body, by)
	}
	return err
}

// hasReplayedKnownAppointments reports whether the snapshot's next appointment is new to this
// replica. Appointments are only ever appended, so the known ones come first.
func (r *restorer) hasReplayedKnownAppointments() bool {
	return len(r.step.Appointments()) >= len(r.old.Appointments())
}

// appointmentEntry rebuilds the log entry of an appointment, and returns the operation that its proof must name.
func appointmentEntry(row *state.Appointment) (body authority, operation string, _ error) {
	a := entry.Authority{Stamp: row.Stamp, Request: row.Request, Proof: row.Proof}
	switch row.Kind {
	case entry.KindCreateOperator:
		body = &entry.CreateOperator{Authority: a}
	case entry.KindDeleteOperator:
		body = &entry.DeleteOperator{Authority: a}
	case entry.KindAppointOperator:
		body = &entry.AppointOperator{Authority: a}
	case entry.KindPutOperator:
		body = &entry.PutOperator{Authority: a}
	case entry.KindDefine:
		e := &entry.Define{Authority: a, Type: fleet.RoleType, Contents: row.Contents}
		return e, e.Operation(), nil
	default:
		return nil, "", fmt.Errorf("%s is not an operator or role change", row.Kind)
	}
	return body, row.Kind.Operation(), nil
}

// checkAppointments rejects a snapshot that omits an appointment this replica has applied, or
// backdates a new one. Otherwise a signed request that was never committed could take effect
// after it expired.
func (r *restorer) checkAppointments() error {
	restored := r.step.Appointments()
	applied := r.old.Appointments()
	for i, known := range applied {
		if i >= len(restored) || checkRowMatches("appointment", fmt.Sprint(known.Index), restored[i], known) != nil {
			return fmt.Errorf("the snapshot omits or alters the operator or role change in entry %d", known.Index)
		}
	}

	// The rest are new to this replica. Stamps never decrease, so none can predate its last entry.
	for _, row := range restored[len(applied):] {
		if row.Stamp < r.old.LastStamp() {
			return fmt.Errorf("%s in entry %d is dated %s, but this replica never applied it", row.Kind, row.Index, formatTime(row.Stamp))
		}
	}
	return nil
}

// operatorAt finds principals as they were at a time, because stored requests outlive their signers.
func (r *restorer) operatorAt(stamp int64) principalLookup {
	return func(name fleet.OperatorName, key fleet.KeyID) (*fleet.Operator, error) {
		return r.step.PrincipalAt(name, key, stamp)
	}
}
