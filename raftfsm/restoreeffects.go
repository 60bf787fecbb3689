package raftfsm

// An execution, such as a runbook's run, can set labels and issue leases (temporary keys). No operator
// signs those changes, so each is stored with an attestation: a statement that the voters have signed.
// It names the version of trust.json, the list of voters, under which they signed.
//
// This file verifies the attestations in a snapshot, which may come from a compromised voter. r.step
// holds the snapshot's rows, and r.old is this replica's own state.

import (
	"bytes"
	"fmt"

	"fleet/raftfsm/entry"
)

// checkEffects verifies the labels and leases in a snapshot that voters signed for.
func (r *restorer) checkEffects() error {
	for _, row := range r.step.Requests() {
		if row.Attestation == nil {
			continue
		}
		known := r.old.Request(row.Kind, row.Object)
		seen := known != nil && sameStatement(known.Attestation, row.Attestation)
		if err := r.checkAttestation(row.Attestation, row.Kind, row.Request, row.Stamp, seen); err != nil {
			return err
		}
	}

	for _, l := range r.step.Leases() {
		if l.Attestation == nil {
			continue
		}
		known := r.old.Lease(l.Key.ID())
		seen := known != nil && sameStatement(known.Attestation, l.Attestation)
		if err := r.checkAttestation(l.Attestation, entry.KindCreateLease, l.Request, l.Stamp, seen); err != nil {
			return err
		}
	}
	return nil
}

// sameStatement reports whether known, which may be nil, attests the same change as a.
func sameStatement(known, a *entry.Attestation) bool {
	return known != nil && bytes.Equal(known.Statement, a.Statement)
}

// checkAttestation verifies the voters' signatures on a request that was applied at stamp. seen
// reports whether this replica already has the attestation.
func (r *restorer) checkAttestation(a *entry.Attestation, kind entry.Kind, request []byte, stamp int64, seen bool) error {
	e, err := a.Parse(request)
	if err != nil {
		return err
	}

	signers := r.step.SigningTrust(&entry.Derived{Epoch: e.Epoch, TrustVersion: e.TrustVersion})
	signed := signers != nil && a.SignedBy(signers.Trust)
	matches := e.Fleet == r.step.fleet && e.Kind == kind && withinDerivedLife(r.originalStamp(stamp), e.Stamp)

	// Former voters can still sign under their old trust.json, so a new attestation must not name one.
	known := r.old.Trust()
	backdated := !seen && known != nil && known.NewerThan(e.Epoch, e.TrustVersion)

	if !signed || !matches || backdated {
		return fmt.Errorf("%s of execution %.40s does not match the voters' signatures", kind.Operation(), e.Execution)
	}
	return nil
}

// withinDerivedLife reports whether what the voters signed at one time can be applied at another.
func withinDerivedLife(applied, signed int64) bool {
	age := applied - signed
	return max(age, -age) <= int64(entry.DerivedLife)
}
