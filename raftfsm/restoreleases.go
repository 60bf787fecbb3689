package raftfsm

// This file verifies the leases in a snapshot, which can come from a compromised voter. A lease gives
// a key temporary permissions. It is signed by an operator (Proof) or by the voters (Attestation),
// and records these times:
//
//   - Created: when it was first issued.
//   - Stamp: when it was issued or last renewed.
//   - Until: when it expires.
//   - Revoked: when it was ended early, or 0.
//   - Withdrawn: when the effects that outlast it, such as approvals, were ended too, or 0.
//   - Review: when to check next whether its row can be deleted.
//
// r.step is the state that is being loaded, and r.old is the one that this replica already has.

import (
	"bytes"
	"fmt"

	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// loadLease verifies a lease's signature. The parent's permissions are checked later, whenever
// the lease is used.
func (r *restorer) loadLease(l *state.Lease) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if err := entry.CheckStamp(l.Stamp); err != nil {
		return err
	}
	if err := r.populateStoredLease(l); err != nil {
		return err
	}
	if r.step.Lease(l.Key.ID()) != nil {
		return errDuplicateRow
	}

	if l.Attestation == nil { // checkEffects verifies attestations, once the whole snapshot is loaded
		operation := entry.KindCreateLease.Operation()
		_, _, err := authorize(r.step.View, r.operatorAt(l.Stamp), entry.MaxLevel, operation, l.Stamp, l.Request, l.Proof)
		if err != nil {
			return err
		}
	}
	if !leaseTimesValid(l, r.step.LastStamp()) {
		return fmt.Errorf("lease %s has invalid times", l.Name)
	}

	if err := r.step.checkNewKey(l.Key); err != nil {
		return err
	}
	if r.step.hadOperator(l.Name, l.Stamp) {
		return fmt.Errorf("lease %s has the name of an operator", l.Name)
	}
	if r.hasPersonNameConflict(l) {
		return fmt.Errorf("the login name %s is not unique to one person", l.Name)
	}

	// Stamps never decrease, so a lease from before this replica's last entry must be in its state.
	if !r.knowsLease(l) && l.Stamp < r.old.LastStamp() {
		return fmt.Errorf("lease %s is dated %s, but this replica never applied it", l.Name, formatTime(l.Stamp))
	}

	r.step.PutLease(l)
	return nil
}

// knowsLease reports whether this replica has applied the request that created or last renewed l.
func (r *restorer) knowsLease(l *state.Lease) bool {
	known := r.old.Lease(l.Key.ID())
	if known == nil {
		return false
	}
	return known.Stamp == l.Stamp && bytes.Equal(known.Proof, l.Proof) && bytes.Equal(known.Request, l.Request)
}

// leaseTimesValid reports whether the times of a lease are in a possible order, given the time of
// the snapshot's last entry.
func leaseTimesValid(l *state.Lease, last int64) bool {
	if l.Created <= 0 || l.Created > l.Stamp || l.Stamp > last {
		return false
	}

	revokedWhileActive := l.Stamp <= l.Revoked && l.Revoked < l.Until
	if l.Revoked != 0 && !revokedWhileActive {
		return false
	}
	withdrawnAfterEnd := l.End() <= l.Withdrawn && l.Withdrawn <= last
	if l.Withdrawn != 0 && !withdrawnAfterEnd {
		return false
	}
	return l.Review >= l.End()+int64(entry.KeptLease)
}

// hasPersonNameConflict reports whether loading l would give a person two names, or make them share one.
func (r *restorer) hasPersonNameConflict(l *state.Lease) bool {
	nameOfPerson := r.step.IsPerson(l.Name)
	if l.Login == nil {
		return nameOfPerson
	}
	if nameOfPerson {
		return r.step.PersonName(l.Login) != l.Name
	}

	// This is the first login with its name, so both the person and the name must be new.
	return r.step.PersonName(l.Login) != "" || len(r.step.LeasesNamed(l.Name)) > 0
}

// checkLeases rejects a snapshot that undoes a revocation.
func (r *restorer) checkLeases() error {
	for _, known := range r.old.Leases() {
		if r.omitsRevocation(known) {
			return fmt.Errorf("lease %s was revoked, but the snapshot omits the revocation", known.Name)
		}
	}
	return nil
}

// omitsRevocation reports whether the snapshot undoes the revocation of a lease that this replica has.
func (r *restorer) omitsRevocation(known *state.Lease) bool {
	// An ended lease is pruned after a while. From then on, its absence from a snapshot is legitimate.
	deletableAt := known.End() + int64(entry.KeptLease)
	l := r.step.Lease(known.Key.ID())
	if l == nil {
		return known.Revoked != 0 && r.step.LastStamp() <= deletableAt
	}
	if l.Stamp > deletableAt {
		return false // once the lease is deleted, its key can be used for a new one
	}

	if known.Revoked != 0 && l.Revoked != known.Revoked {
		return true
	}
	return known.Withdrawn != 0 && l.Withdrawn != known.Withdrawn
}
