package raftfsm

// This file applies single sign-on logins. A login is a lease: a temporary key, here with the roles
// that the person's groups map to. The state machine cannot ask the identity provider, so others
// vouch for the person. For OIDC, the voters verify the ID token and sign an attestation. For an
// LDAP directory, a console signs the request.
//
// Stamps and a lease's Until are in Unix nanoseconds, but a plan's Until is in Unix seconds.

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/spec/sso"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// PlanLogin returns the lease that a person would get at stamp. If seconds is 0, the lease has
// the maximum lifetime.
func PlanLogin(v state.View, login *fleet.Login, seconds, stamp int64) (*fleet.PlanLoginResult, error) {
	p, _, err := v.Provider(login.Provider)
	if err != nil {
		return nil, err
	}
	if err := entry.CheckLogin(login); err != nil {
		return nil, err
	}
	if seconds < 0 {
		return nil, fleet.Errorf(fleet.Invalid, "a login must last at least 1 second")
	}

	longest := int64(sso.Lifetime(p) / time.Second)
	lifetime := min(cmp.Or(seconds, longest), longest)
	plan := &fleet.PlanLoginResult{Until: stamp/int64(time.Second) + lifetime}

	// The provider's mapping can still name roles that have been deleted.
	mapped, _ := sso.Roles(p, login.Groups)
	plan.Roles = slices.DeleteFunc(slices.Clone(mapped), func(role string) bool { return v.RulesAt(role, state.Present) == nil })
	switch {
	case len(mapped) == 0:
		return nil, fleet.Errorf(fleet.Denied, "%.80q is in no group that has a role", login.User).
			WithHint("an administrator can see a user's groups with fleet sso test %s, and the mapped ones with fleet sso show %[1]s",
				login.Provider)
	case len(plan.Roles) == 0:
		return nil, fleet.Errorf(fleet.Denied, "the roles of %.80q no longer exist: %s", login.User, strings.Join(mapped, ", "))
	case len(plan.Roles) > policy.MaxHeld:
		return nil, fleet.Errorf(fleet.Denied, "the groups of user %.80q map to more than %d roles", login.User, policy.MaxHeld)
	}

	// A role can have a shorter limit than the provider.
	holder := v.WithRules(&fleet.Operator{Roles: plan.Roles}, state.Present)
	if limit, _ := policy.Cap(holder); limit != 0 {
		plan.Until = min(plan.Until, (stamp+int64(limit))/int64(time.Second))
	}

	// personName only reads, so it needs no write transaction.
	readOnly := &step{Txn: &state.Txn{View: v}}
	plan.Name, err = readOnly.personName(login)
	return plan, err
}

// personName returns the operator name from a person's stored logins or, if there are none,
// the first unused candidate from sso.Names.
func (s *step) personName(login *fleet.Login) (fleet.OperatorName, error) {
	if name := s.PersonName(login); name != "" {
		return name, nil
	}

	names := sso.Names(login)
	for _, name := range names {
		if !s.hadOperator(name, state.Present) && len(s.LeasesNamed(name)) == 0 {
			return name, nil
		}
	}
	return "", fleet.Errorf(fleet.Conflict, "the name %s belongs to an operator or lease", names[len(names)-1])
}

// admitLogin plans a new login again, and rejects it if it differs from what its provider allows now.
func (s *step) admitLogin(l *state.Lease) error {
	const longestLifetime = 0
	plan, err := PlanLogin(s.View, l.Login, longestLifetime, s.stamp)
	if err != nil {
		return err
	}
	if problem := s.LoginProblem(l); problem != "" {
		return policy.Denied("cannot log in %s: %s", l.Name, problem)
	}

	// The expiry was computed by the signers' clock, which may differ from this entry's by DerivedLife.
	latestExpiry := plan.Until*int64(time.Second) + int64(entry.DerivedLife)
	switch {
	case l.Name != plan.Name || !sameSet(l.Roles, plan.Roles):
		return fleet.Errorf(fleet.Conflict, "the name or the roles of %s have changed", l.Name).WithHint("log in again")
	case l.Until <= s.stamp || l.Until > latestExpiry:
		return fleet.Errorf(fleet.Invalid,
			"login expiry %s is in the past, or exceeds the provider's lifetime for logins", formatTime(l.Until))
	case s.Lease(l.Key.ID()) != nil:
		return fleet.Errorf(fleet.Conflict, "this login was already used").WithHint("log in again")
	case s.LeaseCount(l.ParentKey) >= entry.MaxLeases || len(s.LeasesNamed(l.Name)) >= entry.MaxLogins:
		return fleet.Errorf(fleet.TooLarge, "cannot log in %s: the limit is %d stored logins per person and %d per console",
			l.Name, entry.MaxLogins, entry.MaxLeases).
			WithHint("a login is deleted an hour after it ends, or with the last command that it sent")
	}
	return s.checkNewKey(l.Key)
}

// applyLogin applies a Login. Repeating the entry changes nothing.
func applyLogin(s *step, e *entry.Login) (any, error) {
	s.setTime(e.Stamp)
	if err := s.requireRoles(); err != nil {
		return nil, err
	}
	l := &state.Lease{Stamp: s.stamp, Created: s.stamp, Request: e.Request, Attestation: &e.Attestation}
	if err := populateLease(l); err != nil {
		return nil, err
	}

	signed, _ := e.Attestation.Parse(e.Request) // cannot fail: e.Check has parsed the same bytes
	t := s.Trust()
	attestsLogin := l.Login != nil && signed.Kind == entry.KindCreateLease && signed.Fleet == s.fleet
	if !attestsLogin || !e.Attestation.SignedBy(t) {
		return nil, fleet.Errorf(fleet.Unauthenticated, "the voters did not sign this login")
	}
	currentTrust := signed.Epoch == t.Epoch && signed.TrustVersion == t.Version
	if !currentTrust || !withinDerivedLife(s.stamp, signed.Stamp) {
		return nil, fleet.Errorf(fleet.Expired, "the voters' signatures of this login have expired").WithHint("log in again")
	}

	old := s.Lease(l.Key.ID())
	retry := old != nil && sameStatement(old.Attestation, &e.Attestation)
	if retry && old.Revoked == 0 {
		return old, nil
	}
	if err := s.admitLogin(l); err != nil {
		return nil, err
	}

	// Keep the list of voters, so that Restore can verify the signatures after the voters change.
	s.PutSigningTrust(s.Trust())
	s.putLease(l)
	s.recordLogin(l, e.Source)
	return l, nil
}

func (s *step) recordLogin(l *state.Lease, address string) {
	s.record(fleet.Activity{
		Kind:     fleet.AuditChange,
		Action:   fleet.ActionLogin,
		Outcome:  fleet.OutcomeSuccess,
		Operator: l.Name,
		Parent:   l.Parent,
		Address:  address,
		Target:   l.Login.Provider,
		Detail: detail{
			"Provider": l.Login.Provider,
			"Issuer":   l.Login.Issuer,
			"Subject":  l.Login.Subject,
			"User":     l.Login.User,
			"Roles":    strings.Join(l.Roles, ","),
			"Until":    auditTime(l.Until),
			"Key":      l.Key.ID().String(),
		},
	})
}

// mayDefineProvider checks who changes an identity provider. A provider can map a group to any role,
// so this requires an operator who could grant every role permanently.
func (c *confinement) mayDefineProvider() error {
	// Before the fleet supported roles, voters accepted definitions of any type, and those must stay
	// valid. They are harmless, because View.Provider ignores providers from that time.
	if since := c.RolesSince(); since == 0 || c.stamp <= since {
		return nil
	}
	if isPermanentAdmin(c.by) && c.by.Parent == "" {
		return nil
	}
	return policy.Denied(
		"%q may not change identity providers: that requires the key of an operator who has all permissions and no expiry",
		c.by.Name)
}
