package state

// A principal is an operator or a lease (a key with temporary permissions), with the rules of its
// roles filled in. Both are represented as a fleet.Operator. Use a principal for every permission
// check: a stored row has only the names of its roles, which allow nothing.
//
// Many lookups take a stamp, which is the time of a log entry in Unix nanoseconds. They need to
// look into the past because restoring a snapshot verifies each stored request again, against the
// permissions that its signer had when it was applied.

import (
	"math"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
)

// Present is the stamp that selects the current state instead of a past one.
const Present int64 = math.MaxInt64

func errUnauthenticated(format string, args ...any) error {
	return fleet.Errorf(fleet.Unauthenticated, format, args...)
}

// Principal returns the operator or lease that has this name and key. The caller checks
// expiry with Over. The error is of kind Unauthenticated.
func (v View) Principal(name fleet.OperatorName, key fleet.KeyID) (*fleet.Operator, error) {
	return v.PrincipalAt(name, key, Present)
}

// PrincipalAt returns a principal as it was at a time.
func (v View) PrincipalAt(name fleet.OperatorName, key fleet.KeyID, stamp int64) (*fleet.Operator, error) {
	if l := v.Lease(key); l != nil && l.Name == name && l.Created <= stamp {
		return v.leaseHolder(l, stamp)
	}
	return v.operatorAt(name, key, stamp)
}

// PrincipalNamed returns the operator, service account or lease that has a name now. For a
// person, that is the newest login that works.
func (v View) PrincipalNamed(name fleet.OperatorName, now int64) (*fleet.Operator, error) {
	if o := v.Operator(name); o != nil {
		return v.WithRules(o, Present), nil
	}
	if l := v.newestLogin(name, now); l != nil {
		return v.leaseHolder(l, Present)
	}
	if l := v.LeaseNamed(name, now); l != nil {
		return v.leaseHolder(l, Present)
	}
	return nil, fleet.Errorf(fleet.NotFound, "operator or lease %.80q not found", name).
		WithHint("list them with: fleet operator ls, fleet lease ls")
}

// operatorAt returns the operator who had this name and key at a time, even if they were revoked later.
func (v View) operatorAt(name fleet.OperatorName, key fleet.KeyID, stamp int64) (*fleet.Operator, error) {
	if stamp != Present {
		for _, former := range v.FormerOperators() {
			existed := former.Created <= stamp && stamp <= former.Ended
			if former.Name == name && existed && former.HasKey(key) {
				return v.WithRules(withPermissionsAt(&former.Operator, stamp), stamp), nil
			}
		}
	}

	o, err := v.FindOperator(name)
	switch {
	case err != nil:
		return nil, err
	case o.Created > stamp:
		return nil, errUnauthenticated("operator %q had no permissions yet at %s", name, formatTime(stamp))
	case !o.HasKey(key):
		return nil, errUnauthenticated("key %s does not belong to operator %q", key, name)
	}
	return v.WithRules(withPermissionsAt(o, stamp), stamp), nil
}

// withPermissionsAt returns an operator with the permissions that they had at stamp. Each element of o.Past
// holds the permissions from before one change, so withPermissionsAt undoes the later changes, newest first.
//
// Since roles were introduced (entry.Level5), a change is always stamped later than the requests
// before it. Earlier changes were not, so a request with the same stamp may have come before or after
// one. It then gets both the old and the new permissions.
func withPermissionsAt(o *fleet.Operator, stamp int64) *fleet.Operator {
	was := *o
	for _, old := range slices.Backward(o.Past) {
		// Roles and service accounts exist only from entry.Level5.
		mayPredateRoles := len(was.Roles) == 0 && len(old.Roles) == 0 && !o.Service()

		switch {
		case old.Changed > stamp:
			was.May = old.May
			was.Roles = old.Roles
			was.Until = old.Until
		case old.Changed == stamp && mayPredateRoles:
			was.May = slices.Concat(was.May, old.May)
			was.Until = laterExpiry(was.Until, old.Until)
		}
	}
	return &was
}

// laterExpiry returns the later of two values of fleet.Operator.Until.
func laterExpiry(a, b int64) int64 {
	const never = 0
	if a == never || b == never {
		return never
	}
	return max(a, b)
}

// WithRules returns a copy of an operator with the rules that its roles had at a time.
func (v View) WithRules(o *fleet.Operator, stamp int64) *fleet.Operator {
	resolved := *o
	resolved.Held = nil
	for _, name := range o.Roles {
		resolved.Held = append(resolved.Held, v.HeldRole(name, stamp))
	}
	return &resolved
}

// HeldRole returns a role as it was at a time.
func (v View) HeldRole(name string, stamp int64) fleet.HeldRole {
	version := v.Role(name).VersionAt(stamp)
	return fleet.HeldRole{Name: name, Rules: v.RulesAt(name, stamp), Approvers: version.Approvers, RoleTerms: version.Terms}
}

// PersonOf returns who signed a stored proof: an operator, a person who logged in, or the issuer of another lease.
func (v View) PersonOf(proof []byte) fleet.OperatorName {
	p, err := identity.ParseProof(proof)
	if err != nil {
		return ""
	}
	if l := v.Lease(p.Key); l != nil && l.Name == p.Operator && l.Login == nil {
		return l.Parent
	}
	return p.Operator
}

// Signer returns the principal that signed for an object, as it is now. A later operator
// or lease with the same name is not the signer.
func (v View) Signer(kind entry.Kind, object string) (*fleet.Operator, error) {
	p, err := v.proofOf(kind, object)
	if err != nil {
		return nil, err
	}
	return v.Principal(p.Operator, p.Key)
}

// proofOf returns the signature and signer of the stored request behind an object.
func (v View) proofOf(kind entry.Kind, object string) (*identity.SignedProof, error) {
	r := v.Request(kind, object)
	if r == nil {
		return nil, errUnauthenticated("there is no signed request for %s %s", kind, object)
	}
	return identity.ParseProof(r.Proof)
}

// SentBy reports whether a command was sent by a principal, or by a lease that it issued.
// The command of an execution belongs only to its owner.
func (v View) SentBy(c *fleet.Command, o *fleet.Operator) bool {
	if c.Execution != "" { // a later operator with the owner's name inherits nothing
		return c.Operator == o.Name && o.Created <= c.Created
	}

	// Parsing the proof is avoidable if the command has another name and o has issued no leases.
	// Logins cannot take this shortcut: their lease count drops as leases are pruned, and the result
	// must be the same when a snapshot is verified later.
	if c.Operator != o.Name && o.Login == nil {
		issuedLeases := len(o.Keys) > 0 && v.LeaseCount(o.Keys[0].ID()) != 0
		if !issuedLeases {
			return false
		}
	}

	p, err := v.proofOf(entry.KindSendCommand, string(c.ID))
	if err != nil {
		return false
	}
	return v.holdsOrIssued(o, p.Key)
}

// holdsOrIssued reports whether key is o's own, or that of a lease that o issued.
func (v View) holdsOrIssued(o *fleet.Operator, key fleet.KeyID) bool {
	if v.Holds(o, key) {
		return true
	}
	l := v.Lease(key)
	return l != nil && v.Holds(o, l.ParentKey)
}

func formatTime(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) }
