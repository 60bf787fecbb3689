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
	"cmp"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/policy"
	"fleet/node/spec/sso"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// populateLease fills in the fields of a lease that follow from its request, and its proof or attestation.
func populateLease(l *state.Lease) error {
	if err := readLeaseRequest(l); err != nil {
		return err
	}
	if l.Attestation == nil {
		return readLeaseProof(l)
	}
	return readLeaseAttestation(l)
}

func readLeaseRequest(l *state.Lease) error {
	req, err := entry.ParseCreateLease(l.Request)
	if err != nil {
		return err
	}

	l.Name = fleet.OperatorName(req.Name)
	l.Key = req.Key()
	l.May = mayOf(req.May, req.Roles)
	l.Roles = req.Roles
	l.Until = req.Until * int64(time.Second)
	l.Login = req.Login
	l.Parent = fleet.OperatorName(req.Parent)

	if l.Until > l.Stamp+int64(entry.MaxLeaseLife) {
		return fleet.Errorf(fleet.Invalid, "a lease can last at most %d days", entry.MaxLeaseLife/(24*time.Hour)).
			WithHint("for longer access, use: fleet operator add NAME --until DATE")
	}
	return nil
}

// readLeaseProof sets the parent of a lease that an operator signed: the service account that
// the request names, or else the signer.
func readLeaseProof(l *state.Lease) error {
	p, err := identity.ParseProof(l.Proof)
	if err != nil {
		return err
	}

	switch {
	case l.Parent != "": // readLeaseRequest found a service account in the request
		l.ParentKey = state.ServiceKey(l.Parent)
		l.Creator = cmp.Or(l.Creator, p.Operator) // a renewed lease keeps its first creator
	case l.Creator != "":
		return fleet.Errorf(fleet.Invalid, "lease %q has a creator, but no service account", l.Name)
	default:
		l.Parent = p.Operator
		l.ParentKey = p.Key
	}
	return nil
}

// readLeaseAttestation sets the parent of a lease that voters signed.
func readLeaseAttestation(l *state.Lease) error {
	attested, err := l.Attestation.Parse(l.Request)
	if err != nil {
		return err
	}

	// Voters sign only new logins and approved requests. They never renew a lease, or issue one for a
	// service account.
	isLogin := l.Login != nil && attested.Execution == ""
	isApprovedAccess := l.Login == nil && attested.Execution != "" && len(l.Roles) == 1
	knownPurpose := isLogin || isApprovedAccess
	renewed := l.Created != l.Stamp
	ofService := l.Parent != "" || l.Creator != ""
	if !knownPurpose || l.Proof != nil || renewed || ofService {
		return fleet.Errorf(fleet.Invalid, "lease %q is signed by voters, but is not a valid login or approved access request", l.Name)
	}

	l.Execution = attested.Execution
	l.Epoch = attested.Epoch
	if isLogin {
		l.Parent = fleet.OperatorName(fleet.ProviderPrefix + l.Login.Provider)
		l.ParentKey = sso.ID(l.Login)
	} else {
		l.Parent = attested.Operator
		l.ParentKey = attested.Key
	}
	return nil
}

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
	return expired && s.Features() >= entry.AccessLevel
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
