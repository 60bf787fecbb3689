package state

// Sessions and runs go on after the request that started them. This file tells a revocation of
// their signer from a routine end of access.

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
	l := v.Lease(p.Key)
	if l == nil || l.Name != p.Operator {
		return v.Principal(p.Operator, p.Key)
	}

	o, err := v.holderUntilEnd(l, now)
	if err != nil {
		return nil, err
	}
	if l.Login == nil || l.Revoked != 0 {
		return o, nil
	}

	// A later login takes over if it lasts longer and has at least the same permissions.
	had := policy.Of(o)
	for _, later := range v.LeasesNamed(l.Name) {
		if later.Login == nil || later.Created < l.Created || later.End() <= o.Until {
			continue
		}
		renewed, err := v.holderUntilEnd(later, now)
		if err != nil || renewed.Until <= o.Until {
			continue
		}
		if _, lacks := policy.Of(renewed).Lacks(had); !lacks {
			o = renewed
		}
	}
	return o, nil
}

// holderUntilEnd returns a lease as it is now, or as it was when it expired or its holder logged out.
func (v View) holderUntilEnd(l *Lease, now int64) (*fleet.Operator, error) {
	login := cmp.Or(v.loginOf(l), l)
	switch {
	case login.Withdrawn != 0:
		return nil, unauthenticated("lease %q was revoked at %s", login.Name, formatTime(login.Withdrawn))
	case l.Withdrawn != 0:
		return nil, unauthenticated("lease %q was revoked at %s", l.Name, formatTime(l.Withdrawn))
	case l.Login == nil && l.Revoked != 0:
		return v.leaseHolder(l, Present) // reports the revocation
	}

	end := min(l.End(), login.End())
	if end > now && login.Revoked == 0 {
		return v.leaseHolder(l, Present)
	}

	// The lease has ended. Its past state does not show a later loss of its issuer or provider.
	if !v.hasIssuer(login) {
		return nil, unauthenticated("the issuer of lease %q was removed", login.Name)
	}
	if login.Login != nil {
		if problem := v.LoginProblem(login); problem != "" {
			return nil, unauthenticated("lease %q is suspended: %s", login.Name, problem)
		}
	}

	o, err := v.leaseHolder(l, end)
	if err != nil {
		return nil, err
	}
	o.Until = min(o.Until, end, now) // now can lag behind the stamp of a logout
	return o, nil
}

// Withdrawn reports whether a login was revoked other than by logging out, even after its expiry.
func (v View) Withdrawn(key fleet.KeyID) bool {
	l := v.Lease(key)
	return l != nil && l.Withdrawn != 0
}
