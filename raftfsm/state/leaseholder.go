package state

// A lease is a key with temporary permissions. This file turns one into a principal: the fleet.Operator
// that permission checks use. That is computed on each use, because the lease's issuer and roles can
// change. A lease is "suspended" if it has not expired or been revoked, but such a change blocks it.
//
// A stamp is the time to evaluate, in Unix nanoseconds, or Present. Past times are needed to verify
// the stored requests in a snapshot. l.Stamp is when the lease was issued or last renewed.

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
)

// Holder returns a lease in the form of an operator row.
func (l *Lease) Holder() *fleet.Operator {
	return &fleet.Operator{
		Name:    l.Name,
		Keys:    []fleet.PublicKey{l.Key},
		May:     l.May,
		Roles:   l.Roles,
		Created: l.Created,
		Until:   l.Until,
		Parent:  l.Parent,
		Login:   l.Login,
		Creator: l.Creator,
	}
}

// leaseHolder returns a lease as a principal, or an error if it is revoked or suspended at stamp.
// A lease works only while its parent, who issued it, has all of its permissions. Its expiry is
// brought forward to that of the parent, and to the maximum duration of its roles.
func (v View) leaseHolder(l *Lease, stamp int64) (*fleet.Operator, error) {
	if l.Revoked != 0 && l.Revoked < stamp {
		return nil, errUnauthenticated("lease %q was revoked at %s", l.Name, formatTime(l.Revoked))
	}

	o := v.WithRules(l.Holder(), stamp)
	if !l.isOIDCLogin() { // an OIDC login has no parent
		if err := v.limitToParent(l, o, stamp); err != nil {
			return nil, err
		}
	}
	if stamp == Present {
		if err := v.checkProviderAndVoters(l); err != nil {
			return nil, err
		}
	}

	// A role that has approvers is locked until they approve a request for it. The approval covers
	// that one role, as it was at the time.
	if l.isApprovedRequest() {
		role := l.Roles[0]
		if v.Role(role).VersionAt(stamp).Stamp > l.Stamp {
			return nil, errOutdatedLease("lease %q is suspended: role %s changed after it was approved", l.Name, role)
		}
		o = policy.Unlock(o, role)
	}

	if limit := v.leaseLimit(l, o, stamp); limit != 0 && l.Stamp+limit < o.Until {
		o.Until = l.Stamp + limit
		o.EndsWithParent = false
	}
	return o, nil
}

// checkProviderAndVoters returns an error if a lease's identity provider no longer allows it, or if
// its signers are no longer the voters. (Earlier voters may have needed only one signature, so theirs
// prove too little.) It cannot check a past time, because earlier versions of providers are not kept.
func (v View) checkProviderAndVoters(l *Lease) error {
	if l.Login != nil {
		if problem := v.LoginProblem(l); problem != "" {
			return errUnauthenticated("lease %q is suspended: %s", l.Name, problem)
		}
	}
	if l.Attestation != nil {
		if l.Epoch != v.Trust().Epoch || !l.Attestation.Names(v.Trust()) {
			return errOutdatedLease("lease %q is suspended: the voters that issued it were replaced, or the fleet was restored", l.Name)
		}
	}
	return nil
}

// leaseLimit returns how many nanoseconds the roles of o let a lease last, or 0 if there is no limit.
// A limit also applies to leases that were issued before it was set.
//
// Raising a limit must not revive a lease that has reached it. If a lease was issued at 9:00 under a
// limit of one hour, and the limit is raised at 11:00, the result is still one hour.
func (v View) leaseLimit(l *Lease, o *fleet.Operator, stamp int64) int64 {
	limit, _ := policy.Cap(o)
	for _, held := range o.Held {
		role := v.Role(held.Name)
		if role == nil { // a built-in role has no history
			continue
		}

		reached := shortestReachedLimit(l, role, stamp)
		limit = shorterLimit(limit, reached)
	}
	return int64(limit)
}

// shortestReachedLimit returns the shortest limit that ended a lease under an earlier version of a
// role, or noLeaseLimit. It considers the versions that had been replaced by stamp.
func shortestReachedLimit(l *Lease, role *Role, stamp int64) time.Duration {
	shortest := noLeaseLimit
	for i := 1; i < len(role.Versions); i++ {
		old := &role.Versions[i-1]
		replacedAt := role.Versions[i].Stamp
		if replacedAt > stamp {
			break
		}

		wasApproved := l.Execution != ""
		if old.Approvers != nil && !wasApproved {
			continue // the lease could not use this version without an approval, so its limit did not apply
		}

		limit := policy.MaxDuration(old.Terms)
		if limit != noLeaseLimit && l.Stamp+int64(limit) < replacedAt {
			shortest = shorterLimit(shortest, limit)
		}
	}
	return shortest
}

const noLeaseLimit time.Duration = 0

// shorterLimit returns the stricter of two maximum durations.
func shorterLimit(a, b time.Duration) time.Duration {
	switch {
	case a == noLeaseLimit:
		return b
	case b == noLeaseLimit:
		return a
	}
	return min(a, b)
}

// errOutdatedLease returns the error for a lease whose role or signers have changed since it was issued.
func errOutdatedLease(format string, args ...any) error {
	return fleet.Errorf(fleet.Unauthenticated, format, args...).Because(fleet.LeaseOutdated)
}

// limitToParent caps o's expiry at that of the lease's parent, or returns an error if the
// parent no longer authorizes the lease.
func (v View) limitToParent(l *Lease, o *fleet.Operator, stamp int64) error {
	parent, err := v.parentOf(l, stamp)
	if err != nil {
		return err
	}

	if parent.Until != 0 && parent.Until < o.Until {
		o.Until = parent.Until
		o.EndsWithParent = true
	}
	if what, lacks := policy.Of(parent).Lacks(policy.Of(o)); lacks {
		return errUnauthenticated("lease %q is suspended: operator %q, who issued it, no longer has %s", l.Name, l.Parent, what)
	}
	return nil
}

// parentOf returns the login, service account or operator that a lease depends on, as it was at a time.
func (v View) parentOf(l *Lease, stamp int64) (*fleet.Operator, error) {
	if login := v.loginOf(l); login != nil {
		person, err := v.leaseHolder(login, stamp)
		if err != nil {
			return nil, errUnauthenticated("lease %q is suspended: %w", l.Name, err)
		}
		return person, nil
	}

	if l.hasServiceParent() {
		account := v.serviceOf(l, stamp)
		if account == nil {
			return nil, errUnauthenticated("lease %q ended when its service account %q was removed", l.Name, l.Parent)
		}
		return account, nil
	}

	issuer, err := v.operatorAt(l.Parent, l.ParentKey, stamp)
	if err != nil {
		return nil, errUnauthenticated("lease %q ended when operator %q, who issued it, was removed", l.Name, l.Parent)
	}
	return issuer, nil
}
