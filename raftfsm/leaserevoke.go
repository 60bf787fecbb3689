package raftfsm

// This file revokes and deletes leases. A lease gives a key temporary permissions, and its parent is
// the principal that issued it (see leases.go). A revoked or expired lease keeps its row for as long
// as Restore needs it to verify stored requests.
//
// In this file, "by" is the signer of the request that is being applied, and s.stamp is its time.

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// revokeLease ends a lease. Its holder and its parent need no permission for that.
func revokeLease(s *step, e *entry.RevokeLease, by *fleet.Operator) (string, error) {
	if err := s.requireRoles(); err != nil {
		return "", err
	}
	req, err := entry.ParseRevokeLease(e.Request)
	if err != nil {
		return "", err
	}
	named := s.Lease(req.Key().ID())
	if named == nil || string(named.Name) != req.Name {
		return "", fleet.Errorf(fleet.NotFound, "lease %q not found", req.Name).WithHint("list them with: fleet lease ls")
	}

	// Revoking a person covers all of their logins, which share a name.
	leases := []*state.Lease{named}
	if req.Person && named.Login != nil {
		leases = s.LeasesNamed(named.Name)
	}
	for _, l := range leases {
		if err := s.checkCanRevoke(by, l); err != nil {
			if l == named || s.isLeaseOpen(l) {
				return "", err
			}
			continue // another login of the same person, which has already ended
		}
		s.storeRevocation(by, l, req.Person)
	}
	return named.Key.Text(), nil
}

// isLeaseOpen reports whether a lease has neither been revoked nor reached its expiry.
func (s *step) isLeaseOpen(l *state.Lease) bool {
	return l.Revoked == 0 && s.stamp < l.Until
}

// storeRevocation stores a revoked copy of l. A lease that has already ended keeps its end time.
func (s *step) storeRevocation(by *fleet.Operator, l *state.Lease, wholePerson bool) {
	ended := *l
	if s.isLeaseOpen(l) {
		ended.Revoked = s.stamp
	}
	if ended.Withdrawn == 0 && s.shouldMarkWithdrawn(by, &ended, wholePerson) {
		ended.Withdrawn = s.stamp
	}
	s.putLease(&ended)
}

// shouldMarkWithdrawn reports whether a revocation also sets the Withdrawn time of l, which has ended.
// Some effects of a lease outlast a logout or its expiry, such as a person's approvals and the
// cleanup of a run. Withdrawing the lease ends those too.
//
// wholePerson means that the request covers all logins of a person.
func (s *step) shouldMarkWithdrawn(by *fleet.Operator, l *state.Lease, wholePerson bool) bool {
	if l.Login != nil {
		logsOut := !wholePerson && s.Holds(by, l.Key.ID())
		return !logsOut
	}

	// The runs of an expired lease may still be cleaning up.
	expired := l.Revoked == 0
	return expired && s.Features() >= withdrawnLeasesLevel
}

// checkCanRevoke checks that the signer, by, may revoke l.
func (s *step) checkCanRevoke(by *fleet.Operator, l *state.Lease) error {
	if s.Holds(by, l.Key.ID()) || s.Holds(by, l.ParentKey) {
		return nil
	}
	if isDelegatedLease(by) {
		return policy.Denied("lease %q may not revoke another lease", by.Name)
	}

	// Anyone who can renew a service account's lease can also revoke it.
	if l.Creator != "" && policy.Of(by).Has(entry.KindCreateLease.Operation()) {
		if _, err := CheckOwner(s.View, by, string(l.Parent), s.stamp); err == nil {
			return nil
		}
	}

	need := policy.Request{Operation: entry.KindRevokeLease.Operation(), Name: string(l.Name)}
	if err := policy.Of(by).Check(need); err != nil {
		return err
	}
	if what, exceeds := s.findExcessPermission(by, l.Holder()); exceeds {
		return policy.Denied("operator %q may not revoke lease %q without having %s", by.Name, l.Name, what)
	}
	return nil
}

// leaseReview is how often pruning rechecks an ended lease that is kept because it signed a
// stored request.
const leaseReview = 24 * time.Hour

// pruneLeases deletes ended leases that no stored request needs for its verification.
func (s *step) pruneLeases() {
	for _, l := range s.LeasesToReview(s.stamp, pruneLimit) {
		// Keep a login while leases that it requested still depend on it.
		if !s.HasSigned(l.Key.ID()) && s.LeaseCount(l.Key.ID()) == 0 {
			s.DeleteLease(l)
			continue
		}

		kept := *l
		kept.Review = s.stamp + int64(leaseReview)
		s.PutLease(&kept)
	}
}
