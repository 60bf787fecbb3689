package raftfsm

// A lease gives a key permissions until a time. Its parent is the principal that issued it. The
// fields of state.Lease distinguish these kinds:
//
//   - An operator's lease has a Proof, which is the signature of its parent.
//   - A service account's lease also has a Creator: the operator who signed for the account.
//   - A person's login has a Login. A console signs it with a Proof (directory logins), or the
//     voters sign it with an Attestation (OIDC).
//   - An approved request for one role has an Attestation, but no Login.
//
// A lease ends when it expires or is revoked. Its row is kept beyond that, because Restore needs it
// to verify the stored requests that it signed.
//
// In this file, "by" is the signer of the request that is being applied, and s.stamp is its time.

import (
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// createLease creates a lease, or changes the expiry of an active one with the same key.
func createLease(s *step, e *entry.CreateLease, by *fleet.Operator) (string, error) {
	if err := s.requireRoles(); err != nil {
		return "", err
	}
	if err := s.requireAccessLevel(e.Request); err != nil {
		return "", err
	}

	l := &state.Lease{Stamp: s.stamp, Request: e.Request, Proof: e.Proof, Created: s.stamp}
	if err := populateLease(l); err != nil {
		return "", err
	}
	if err := s.admitLease(l, by); err != nil {
		return "", err
	}
	return s.putLease(l), nil
}

// admitLease checks a new or renewed lease, without changing the state. For a renewal, it copies
// the original creation time and creator to l.
func (s *step) admitLease(l *state.Lease, by *fleet.Operator) error {
	if err := s.checkCanGrant(by, l.Holder()); err != nil {
		return err
	}
	if err := s.checkService(l, by); err != nil {
		return err
	}
	if err := s.checkDuration(l); err != nil {
		return err
	}
	if l.Login != nil {
		return s.admitLogin(l)
	}

	sameName := s.LeaseNamed(l.Name, s.stamp)
	// Names that end in an identity provider's name are reserved, unless an active lease has one already.
	looksLikePerson := sameName == nil && s.EndsInProvider(string(l.Name))
	if s.IsPerson(l.Name) || looksLikePerson {
		return fleet.Errorf(fleet.Conflict, "%q is reserved for a person who logs in", l.Name).
			WithHint("choose another name for the lease")
	}

	// The name of an active lease can be used only to renew that lease.
	if sameName != nil {
		sameKey := s.Lease(l.Key.ID())
		isSameLease := sameName == sameKey
		if !isSameLease || !isRenewalOf(l, sameKey) {
			return fleet.Errorf(fleet.Conflict,
				"lease %q already exists with a different key, issuer or permissions, until %s", l.Name, formatTime(sameName.Until)).
				WithHint("choose another name, or revoke it first with: fleet revoke %s", l.Name)
		}
		l.Created = sameKey.Created
		l.Creator = sameKey.Creator
		return nil
	}

	return s.checkNewLease(l, by)
}

// checkNewLease checks the key, the name and the parent's quota for a lease that renews no other.
func (s *step) checkNewLease(l *state.Lease, by *fleet.Operator) error {
	sameKey := s.Lease(l.Key.ID())
	switch {
	case sameKey != nil:
		return fleet.Errorf(fleet.Conflict, "the key was already used for lease %q", sameKey.Name).WithHint("generate a new key")
	case s.hadOperator(l.Name, state.Present):
		return fleet.Errorf(fleet.Conflict, "%q is the name of a current or former operator", l.Name).
			WithHint("choose another name for the lease")
	case s.LeaseCount(l.ParentKey) >= entry.MaxLeases:
		return fleet.Errorf(fleet.TooLarge, "operator %q has reached the limit of %d leases", by.Name, entry.MaxLeases).
			WithHint("a lease is deleted an hour after it ends, or with the last command that it sent")
	}
	return s.checkNewKey(l.Key)
}

// isRenewalOf reports whether l has the issuer and permissions of old. Leases that voters signed
// cannot be renewed.
func isRenewalOf(l, old *state.Lease) bool {
	if l.Attestation != nil || old.Attestation != nil {
		return false
	}
	return old.ParentKey == l.ParentKey && sameSet(old.May, l.May) && sameSet(old.Roles, l.Roles)
}

// checkService checks that the signer may act as a lease's service account, and that the account
// has the lease's permissions. Other kinds of leases pass.
func (s *step) checkService(l *state.Lease, by *fleet.Operator) error {
	if l.Creator == "" {
		return nil
	}
	account, err := CheckOwner(s.View, by, string(l.Parent), s.stamp)
	if err != nil {
		return err
	}
	return s.checkCanGrant(account, l.Holder())
}

// checkDuration rejects a lease that is longer than one of its roles allows. It tolerates a
// client's clock that is ahead, because the lease ends at the limit in any case.
func (s *step) checkDuration(l *state.Lease) error {
	holder := s.WithRules(l.Holder(), state.Present)
	if isApprovedAccess := l.Attestation != nil && l.Login == nil; isApprovedAccess {
		holder = policy.Unlock(holder, l.Roles[0]) // the one role that was approved
	}

	limit, role := policy.Cap(holder) // 0 means unlimited
	if limit == 0 {
		return nil
	}

	// The client computes Until from its own clock. Allow about 10% more, up to a minute.
	tolerance := min(limit/10+2*time.Second, time.Minute)
	if l.Until > s.stamp+int64(limit+tolerance) {
		text := policy.FormatDuration(limit)
		return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", "role %s allows access for at most %s at a time", role, text).
			WithHint("use --until %s", text)
	}
	return nil
}

// hadOperator reports whether an operator with this name was created at or before stamp.
func (s *step) hadOperator(name fleet.OperatorName, stamp int64) bool {
	if o := s.Operator(name); o != nil && o.Created <= stamp {
		return true
	}
	return slices.ContainsFunc(s.FormerOperators(), func(f *state.FormerOperator) bool {
		return f.Name == name && f.Created <= stamp
	})
}

// putLease stores a lease and returns the object that answerLease reads.
func (s *step) putLease(l *state.Lease) string {
	l.Review = l.End() + int64(entry.KeptLease) // when pruneLeases first considers deleting it
	s.PutLease(l)
	return l.Key.Text()
}

// answerLease returns the lease whose public key is object, as the response to a request.
func answerLease(s *step, object string) any {
	key, err := fleet.ParsePublicKey(object)
	if err != nil {
		return (*state.Lease)(nil)
	}
	return s.Lease(key.ID())
}
