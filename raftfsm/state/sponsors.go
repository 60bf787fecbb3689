package state

// Sessions and runs continue after the request that started them, so their signer's access can end
// in the meantime. This file distinguishes a routine end (expiry or logout) from a revocation.
//
// The signer is an operator or a lease, which is a temporary key. A login is the lease of a person.
// Two fields record how a lease ended early:
//
//   - Revoked is set when an active lease is ended. For a login, that includes a logout.
//   - Withdrawn is set when a login is revoked other than by a logout, or when any lease is
//     revoked after it has expired.

import (
	"cmp"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// Sponsor returns the principal that ongoing work depends on: its signer, or a later login of the
// same person. After expiry or logout, the result is the principal as it was at that time, and Over
// is true for it. An error means that the access was revoked or suspended.
func (v View) Sponsor(kind entry.Kind, object string, now int64) (*fleet.Operator, error) {
	p, err := v.proofOf(kind, object)
	if err != nil {
		return nil, err
	}
	return v.SponsorOf(p.Operator, p.Key, now)
}

// SponsorOf is like Sponsor, for the signer with this name and key.
func (v View) SponsorOf(name fleet.OperatorName, key fleet.KeyID, now int64) (*fleet.Operator, error) {
	l := v.Lease(key)
	if l == nil || l.Name != name {
		return v.Principal(name, key) // the signer is an operator
	}

	holder, err := v.holderUntilEnd(l, now)
	if err != nil {
		return nil, err
	}

	// Only a login can be continued by another, and not after a logout.
	if l.Login == nil || l.Revoked != 0 {
		return holder, nil
	}
	return v.longestRenewal(l, holder, now), nil
}

// longestRenewal returns the longest-lasting of the person's later logins that have at least the
// permissions of holder, the principal of login. It returns holder if none outlasts it.
func (v View) longestRenewal(login *Lease, holder *fleet.Operator, now int64) *fleet.Operator {
	required := policy.Of(holder)
	longest := holder
	for _, candidate := range v.LeasesNamed(login.Name) {
		isLaterLogin := candidate.Login != nil && candidate.Created >= login.Created
		if !isLaterLogin || candidate.End() <= longest.Until {
			continue
		}

		// Compare again, because a role or the parent can make the principal expire before its lease.
		renewed, err := v.holderUntilEnd(candidate, now)
		if err != nil || renewed.Until <= longest.Until {
			continue
		}
		if _, lacks := policy.Of(renewed).Lacks(required); !lacks {
			longest = renewed
		}
	}
	return longest
}

// holderUntilEnd returns a lease as it is now, or as it was when it expired or its holder logged out.
func (v View) holderUntilEnd(l *Lease, now int64) (*fleet.Operator, error) {
	// A lease that a person requested while logged in ends with that login. Any other lease is its
	// own origin.
	origin := cmp.Or(v.loginOf(l), l)
	switch {
	case origin.Withdrawn != 0:
		return nil, errUnauthenticated("lease %q was revoked at %s", origin.Name, formatTime(origin.Withdrawn))
	case l.Withdrawn != 0:
		return nil, errUnauthenticated("lease %q was revoked at %s", l.Name, formatTime(l.Withdrawn))
	case l.Login == nil && l.Revoked != 0:
		// Only a login can log out, so this is a revocation. leaseHolder returns the error for it.
		return v.leaseHolder(l, Present)
	}

	end := min(l.End(), origin.End())
	active := end > now && origin.Revoked == 0
	if active {
		return v.leaseHolder(l, Present)
	}

	// The lease has ended routinely, so it is looked up as it was then. That lookup would miss a later
	// loss of its issuer or identity provider, so check those first.
	if !v.hasIssuer(origin) {
		return nil, errUnauthenticated("the issuer of lease %q was removed", origin.Name)
	}
	if origin.Login != nil {
		if problem := v.LoginProblem(origin); problem != "" {
			return nil, errUnauthenticated("lease %q is suspended: %s", origin.Name, problem)
		}
	}

	o, err := v.leaseHolder(l, end)
	if err != nil {
		return nil, err
	}

	// The result must count as expired, even if the caller's clock is behind the time of the logout.
	o.Until = min(o.Until, end, now)
	return o, nil
}

// Withdrawn reports whether a login was revoked other than by logging out, even after its expiry.
func (v View) Withdrawn(key fleet.KeyID) bool {
	l := v.Lease(key)
	return l != nil && l.Withdrawn != 0
}
