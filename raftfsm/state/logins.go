package state

// When a person logs in through an identity provider (OIDC or LDAP), they get a login: a lease, or
// temporary key, that has their name. Each login has a new key, so a person can have several.
//
// Among stored leases, each person has one name, which they share with no one. A lease is stored
// for as long as any request that it signed, so comparing names tells whether two requests are
// from the same person.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/sso"
	"fleet/raftfsm/entry"
)

// Provider returns an identity provider and its version.
func (v View) Provider(name string) (*fleet.IdentityProvider, *fleet.DefinitionVersion, error) {
	version := v.Newest(fleet.ProviderType, name)
	rolesSince := v.RolesSince() // when the fleet reached entry.Level5, or 0

	// Below that level, the signer of a provider's definition was not checked. A version from that
	// time cannot be trusted to grant roles, so it is treated as missing.
	trusted := version != nil && rolesSince != 0 && version.Stamp > rolesSince
	if !trusted {
		return nil, nil, fleet.Errorf(fleet.NotFound, "identity provider %.80q not found", name)
	}

	p, err := sso.Decode(v.DefinedContent(version.Content))
	return p, version, err
}

// Providers returns the identity providers by name.
func (v View) Providers() map[string]*fleet.IdentityProvider {
	all := map[string]*fleet.IdentityProvider{}
	const anyPrefix, fromStart, noLimit = "", "", 0
	for _, d := range v.Definitions(fleet.ProviderType, anyPrefix, fromStart, noLimit) {
		if p, _, err := v.Provider(d.Name); err == nil {
			all[d.Name] = p
		}
	}
	return all
}

// hasProvider reports whether the provider of a login still exists. A later one with its name does not count.
func (v View) hasProvider(l *Lease) bool {
	d := v.Definition(fleet.ProviderType, l.Login.Provider)
	if d == nil || d.Newest().Removed {
		return false
	}
	oldest := &d.Versions[0]
	return oldest.Stamp <= l.Stamp
}

// LoginProblem returns why the provider's current configuration disallows a login, or "".
func (v View) LoginProblem(l *Lease) string {
	name := l.Login.Provider
	p, _, err := v.Provider(name)
	if err != nil || !v.hasProvider(l) {
		return "identity provider " + name + " was removed"
	}
	return l.ConflictWith(p)
}

// ConflictWith returns why a configuration of its provider disallows a login, or "".
func (l *Lease) ConflictWith(p *fleet.IdentityProvider) string {
	name := l.Login.Provider
	providerIsOIDC := p.OIDC != nil
	if l.Login.Issuer != sso.Issuer(name, p) || providerIsOIDC != l.isOIDCLogin() {
		return "identity provider " + name + " has another issuer"
	}

	// An LDAP login is issued by a web console, whose operator the provider must list.
	if p.LDAP != nil && !slices.Contains(p.LDAP.Consoles, string(l.Parent)) {
		return fmt.Sprintf("operator %q is not a console of identity provider %s", l.Parent, name)
	}

	given, _ := sso.Roles(p, l.Login.Groups)
	for _, role := range l.Roles {
		if !slices.Contains(given, role) {
			return fmt.Sprintf("identity provider %s does not give role %s to their groups", name, role)
		}
	}
	return ""
}

// LeasesNamed returns the stored leases with the given name, including expired and revoked ones.
func (v View) LeasesNamed(name fleet.OperatorName) (rows []*Lease) {
	it, err := v.begin().LowerBound("leases", "name", leaseNameKey(name, 0))
	if err != nil {
		panic(err) // the schema is a constant
	}

	for l := range rowsOf[Lease](it) {
		if l.Name != name {
			break
		}
		rows = append(rows, l)
	}
	return rows
}

// IsPerson reports whether name belongs to a stored login.
func (v View) IsPerson(name fleet.OperatorName) bool {
	return first[Lease](v, "leases", "login", string(name)) != nil
}

// PersonName returns the name that a person has in a stored login, or "".
func (v View) PersonName(login *fleet.Login) fleet.OperatorName {
	if l := first[Lease](v, "leases", "person", personKey(login)); l != nil {
		return l.Name
	}
	return ""
}

// personKey identifies a person in the "person" index, whatever their name is.
func personKey(l *fleet.Login) string { return fmt.Sprintf("%q %q", l.Issuer, l.Subject) }

// personOf returns a lease's key in the "person" index, which has only logins.
func personOf(l *Lease) (string, bool) {
	if l.Login == nil {
		return "", false
	}
	return personKey(l.Login), true
}

// Holds reports whether a key is a principal's own, or that of another login of the same person.
func (v View) Holds(o *fleet.Operator, key fleet.KeyID) bool {
	if o.Login == nil {
		return o.HasKey(key)
	}
	l := v.Lease(key)
	return l != nil && l.Login != nil && l.Name == o.Name
}

// newestLogin returns the last active login of a person, or nil.
func (v View) newestLogin(name fleet.OperatorName, now int64) (newest *Lease) {
	for _, l := range v.LeasesNamed(name) {
		newer := newest == nil || l.Created >= newest.Created
		if l.Login != nil && newer && v.LeaseStatus(l, now) == fleet.LeaseActive {
			newest = l
		}
	}
	return newest
}

// NamedSince returns the earliest time at which a principal is known to have had its name. For
// a person, the result moves forward as old logins are pruned. Do not use it to verify a snapshot,
// which must reach the same result as when the entries were applied.
func (v View) NamedSince(o *fleet.Operator) int64 {
	since := o.Created
	if o.Login != nil {
		for _, l := range v.LeasesNamed(o.Name) {
			since = min(since, l.Created)
		}
	}
	return since
}

// SignedByPerson reports whether an object was signed by any login of the same person, or by a
// lease that such a login requested, even if it is no longer valid.
func (v View) SignedByPerson(kind entry.Kind, object string, login *fleet.Operator) bool {
	p, err := v.proofOf(kind, object)
	return err == nil && v.holdsOrIssued(login, p.Key)
}

// ApprovalsValid reports whether a login's approvals are valid at stamp. Expiry and logout do
// not withdraw them, because neither implies that the person's groups changed.
func (v View) ApprovalsValid(l *Lease, stamp int64) bool {
	// leaseHolder ignores expiry, but rejects a lease with Revoked, which a logout also sets. Give it
	// a copy with Withdrawn instead, which only a real revocation sets.
	withoutLogout := *l
	withoutLogout.Revoked = l.Withdrawn
	_, err := v.leaseHolder(&withoutLogout, stamp)
	return err == nil
}

// MayLogInAs reports whether approvers could include people who log in through an identity
// provider. Such people are unknown until they log in, so the approvers cannot be counted in advance.
func (v View) MayLogInAs(approvers *fleet.Approvers) bool {
	return slices.ContainsFunc(approvers.From, func(from string) bool {
		if role, isRole := strings.CutPrefix(from, fleet.RolePrefix); isRole {
			return v.MapsRole(role)
		}
		return v.EndsInProvider(from)
	})
}

// EndsInProvider reports whether a name has the form USER@PROVIDER.
func (v View) EndsInProvider(name string) bool {
	at := strings.LastIndex(name, "@")
	return at >= 0 && v.Newest(fleet.ProviderType, name[at+1:]) != nil
}

// MapsRole reports whether an identity provider gives a role to a group.
func (v View) MapsRole(role string) bool {
	for _, p := range v.Providers() {
		if slices.ContainsFunc(p.Groups, func(g fleet.GroupRoles) bool { return slices.Contains(g.Roles, role) }) {
			return true
		}
	}
	return false
}
