package scope

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// Oversees reports whether principal by may read the permissions of o. That is true if o is by
// itself, one of its leases, or a principal that by could modify, and always if by has
// unrestricted Read.
func Oversees(by, o *fleet.Operator) bool {
	may := policy.Of(by)
	if may.Has(policy.ReadFleet) || o.Name == by.Name || o.Parent == by.Name {
		return true
	}

	// Nobody can modify a principal that has more permissions than they do.
	if _, lacks := may.Lacks(policy.Of(o)); lacks {
		return false
	}

	switch {
	case may.Has(ops.CreateOperator.Name), may.Has(ops.PutOperator.Name), may.Has(ops.DeleteOperator.Name):
		return true
	case o.Parent != "" && may.Has(ops.RevokeLease.Name):
		return true
	case o.Service() || o.Creator != "":
		return may.Has(policy.ActAs)
	}
	return false
}

// Overseen returns the named operator or lease, or the caller if name is empty.
func (s *Scope) Overseen(name string, now int64) (*fleet.Operator, error) {
	by := s.By
	if name == "" || name == string(by.Name) { // no lookup by name: the same person's other logins can have other roles
		return by, nil
	}

	o, err := s.Store.PrincipalNamed(fleet.OperatorName(name), now)
	if s.All {
		return o, err
	}
	if err == nil && Oversees(by, o) {
		return o, nil
	}
	return nil, policy.Denied("operator %q may not read the permissions of %.80q: that requires Read without limits", by.Name, name)
}

// SeesLease reports whether the caller may read a lease.
func (s *Scope) SeesLease(l *state.Lease) bool {
	if s.All {
		return true
	}

	// Oversees compares names, so first rule out another principal with the caller's name.
	if l.Name == s.By.Name && !s.Store.Holds(s.By, l.Key.ID()) {
		return false
	}
	if l.Parent == s.By.Name && !s.Store.Holds(s.By, l.ParentKey) {
		return false
	}
	return Oversees(s.By, s.Store.WithRules(l.Holder(), state.Present))
}

// IsConsoleOf reports whether the caller may issue the logins of a provider.
func (s *Scope) IsConsoleOf(name string) bool {
	p, _, err := s.Store.Provider(name)
	if err != nil || p.LDAP == nil {
		return false
	}
	isLease := s.By.Parent != ""
	return !isLease && slices.Contains(p.LDAP.Consoles, string(s.By.Name))
}
