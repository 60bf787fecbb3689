package raftfsm

// An activation can stop working before it expires, because it depends on the access of its creator.
// Apply checks that when a host joins. Lists and previews use the same checks, through
// ActivationTermsAt, so that they call an activation usable only if a host can join with it.

import (
	"cmp"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// ActivationTerms describes whether an activation works, and for how long.
type ActivationTerms struct {
	Until int64 // its expiry, or that of its creator's access if that is earlier

	// EndsWith names the creator's access, such as "lease ci", if that expires before the activation
	// does. It is always set for a login, which a logout can end at any time.
	EndsWith string

	// Problem is why no host can join now. It is nil if the activation is used up or has reached its
	// own expiry, which its row already shows.
	Problem error
}

// ActivationTermsAt returns the terms of an activation at a time.
func ActivationTermsAt(v state.View, a *fleet.Activation, now int64) ActivationTerms {
	terms := ActivationTerms{Until: a.Expires}
	creator, err := findActivationCreator(v, a)
	if err != nil {
		terms.Problem = err
		return terms
	}

	if creator.rechecked || a.Replaces != "" {
		end := creator.expiry()
		expiresFirst := end != 0 && end < a.Expires
		if expiresFirst {
			terms.Until = end
		}
		if expiresFirst || creator.login != nil {
			terms.EndsWith = creator.describe()
		}
	}

	if now >= a.Expires || a.Used >= a.Limit {
		return terms
	}
	terms.Problem = creator.checkMayEnrol(v, now)
	if terms.Problem == nil && a.Replaces != "" {
		_, terms.Problem = findReplacedHost(v, a, creator, now)
	}
	return terms
}

// errActivationStopped returns the error for a host that joins with an activation that has a problem.
func errActivationStopped(a *fleet.Activation, problem error) error {
	hint := cmp.Or(fleet.HintOf(problem), "create another with: fleet activation create")
	return fleet.CodeErrorf(fleet.KindOf(problem), "InvalidActivation", "activation %s no longer works: %s", a.ID, problem).
		WithHint("%s", hint)
}

// An activationCreator is the operator or lease that signed an activation.
type activationCreator struct {
	name    fleet.OperatorName
	request []byte

	lease *state.Lease // nil for an operator
	login *state.Lease // the lease itself if it is a login, or the login that requested it; or nil

	current *fleet.Operator // nil if the creator is revoked or suspended
	gone    error           // why current is nil

	rechecked bool // each join requires that the creator could still create the activation
}

func findActivationCreator(v state.View, a *fleet.Activation) (*activationCreator, error) {
	row := v.Request(entry.KindCreateActivation, string(a.ID))
	if row == nil {
		return nil, fleet.Errorf(fleet.Corrupt, "activation %s has no signed request", a.ID)
	}
	p, err := identity.ParseProof(row.Proof)
	if err != nil {
		return nil, err
	}

	c := &activationCreator{name: p.Operator, request: row.Request}
	c.current, c.gone = v.Principal(p.Operator, p.Key)
	if v.Features() < confinedActivationsLevel {
		return c, nil
	}

	atCreation, err := v.PrincipalAt(p.Operator, p.Key, row.Stamp)
	if err != nil {
		return nil, err
	}
	if atCreation.Parent != "" {
		c.lease = v.Lease(p.Key)
		c.login = v.LoginBehind(c.lease)
	}

	// The activation of any other operator outlasts their permissions. Their removal ends it from
	// Level8; before that, it was left to the client that removed them.
	becameRoleHolder := c.current != nil && c.current.Limited()
	removed := c.current == nil && v.Features() >= orphanedActivationsLevel
	c.rechecked = atCreation.Limited() || c.lease != nil || removed || (becameRoleHolder && a.Replaces != "")
	return c, nil
}

// expiry returns when the creator's access expires, or 0 for never.
func (c *activationCreator) expiry() int64 {
	switch {
	case c.current != nil:
		return c.current.Until
	case c.lease != nil:
		return c.lease.Until
	}
	return 0
}

func (c *activationCreator) describe() string {
	switch {
	case c.lease == nil:
		return "the access of operator " + string(c.name)
	case c.lease == c.login:
		return "the login of " + string(c.name)
	case c.login != nil:
		return "the approved access of " + string(c.login.Name)
	}
	return "lease " + string(c.name)
}

// checkHasAccess returns an error if the creator's access has ended or is suspended.
func (c *activationCreator) checkHasAccess(now int64) error {
	var cause string
	switch login := c.login; {
	case c.current != nil && !c.current.Over(now):
		return nil
	case c.current != nil:
		cause = c.current.Expiry()
	case c.lease == nil:
		cause = "operator " + string(c.name) + " was removed"
	case login != nil && login.Withdrawn != 0:
		cause = "the login of " + string(login.Name) + " was revoked at " + formatTime(login.Withdrawn)
	case login != nil && login.Revoked != 0:
		cause = string(login.Name) + " logged out at " + formatTime(login.Revoked)
	default:
		cause = c.gone.Error()
	}
	return fleet.Errorf(fleet.Denied, "it depends on the access of its creator, and %s", cause)
}

// checkMayEnrol checks the activation's request as if its creator had sent it now.
func (c *activationCreator) checkMayEnrol(v state.View, now int64) error {
	if !c.rechecked {
		return nil
	}
	if err := c.checkHasAccess(now); err != nil {
		return err
	}

	operation := entry.KindCreateActivation.Operation()
	if !policy.Of(c.current).Has(operation) {
		return fleet.Errorf(fleet.Denied, "its creator %s no longer has the permission %s", c.name, operation)
	}
	return newConfinement(v, c.current, now).check(operation, c.request)
}
