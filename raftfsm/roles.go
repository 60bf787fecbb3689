package raftfsm

// A role is a named list of rules, which operators and leases (temporary keys) hold. Changing a role
// changes what all of its holders may do, so the checks here keep the signer, "by", from using that
// to gain more permissions, or to keep them for longer.
//
// New request fields are rejected until the fleet's feature level shows that all voters know them.
// s.replay skips those checks: Restore replays role changes before it has loaded the level.

import (
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// requireRoles rejects a request field that voters below entry.Level5 do not know.
func (s *step) requireRoles() error {
	if s.replay || s.Features() >= entry.Level5 {
		return nil
	}
	return fleet.Errorf(fleet.Unavailable, "not all voters support roles, leases and service accounts yet").
		WithHint("upgrade them: fleet upgrade --help")
}

// requireAccessLevel rejects a request or role that voters below entry.Level6 cannot read.
func (s *step) requireAccessLevel(body []byte) error {
	if !s.replay && s.Features() < entry.Level6 && entry.NamesAccessFields(body) {
		return entry.ErrNeedsLevel6 // both levels require the same release
	}
	return nil
}

// defineRoles applies a Define entry for roles. It also records the change in the permission
// history (the appointments), because stored requests are verified against the rules in effect
// when they were signed.
func (s *step) defineRoles(e *entry.Define, by *fleet.Operator) error {
	req, err := entry.ParseDefine(e.Request)
	if err != nil {
		return err
	}
	if err := checkContents(req, e.Contents); err != nil {
		return err
	}

	for i := range req.Items {
		item := &req.Items[i]
		role, err := s.definedRole(item, e.Contents)
		if err != nil {
			return err
		}
		if err := s.checkRoleChange(by, item.Name, role); err != nil {
			return err
		}
		s.AddRoleVersion(item.Name, state.RoleVersion{
			Stamp:     s.stamp,
			Index:     s.index,
			Rules:     role.Rules,
			Approvers: role.Approvers,
			Terms:     role.RoleTerms,
		})
	}

	s.PutAppointment(&state.Appointment{
		Index:    s.index,
		Kind:     entry.KindDefine,
		Stamp:    s.stamp,
		Request:  e.Request,
		Proof:    e.Proof,
		Contents: e.Contents,
	})
	return nil
}

// definedRole returns the role that an item defines, which is empty for a removal. The contents
// must have passed checkContents.
func (s *step) definedRole(item *entry.DefineItemV1, contents [][]byte) (*fleet.AccessRole, error) {
	if len(item.Labels) > 0 || len(item.Attributes) > 0 || item.Annotates() {
		return nil, fleet.Errorf(fleet.Invalid, "role %s cannot have version labels, attributes or annotations", item.Name)
	}
	if item.Remove {
		return &fleet.AccessRole{}, nil
	}

	i := slices.IndexFunc(contents, func(b []byte) bool { return fleet.Sum(b) == item.Digest() })
	if i < 0 { // checkContents accepts a digest of zeros without a content
		return nil, fleet.Errorf(fleet.Invalid, "role %s has no content", item.Name)
	}
	parse := policy.Parse
	if !s.replay && s.Features() < entry.Level8 {
		parse = policy.ParseAtLevel7
	}
	role, err := parse(item.Name, contents[i])
	if err != nil {
		return nil, err
	}
	if err := s.requireAccessLevel(contents[i]); err != nil {
		return nil, err
	}
	if err := s.requirePersonalAccountLevel(contents[i]); err != nil {
		return nil, err
	}
	return role, nil
}

// checkRoleChange authorizes a new version of a role, or its removal if it has no rules. The signer
// must hold every permission that the role grants, before and after the change.
func (s *step) checkRoleChange(by *fleet.Operator, name string, role *fleet.AccessRole) error {
	if policy.BuiltIn(name) != nil {
		return fleet.Errorf(fleet.Invalid, "%s is a built-in role and cannot be changed", name)
	}

	old := s.RulesAt(name, state.Present)
	granted := policy.OfRules(slices.Concat(old, role.Rules))
	if what, lacks := policy.Of(by).Lacks(granted); lacks {
		return policy.Denied("operator %q may not change role %s without having %s", by.Name, name, what)
	}

	// A signer whose own access expires must not widen a role for anyone who keeps it beyond that.
	removes := role.Rules == nil
	widens := s.widensRole(name, role)
	for _, holder := range s.holders(name) {
		switch {
		case removes:
			return fleet.Errorf(fleet.Conflict, "role %s is held by %q", name, holder.Name).
				WithHint("list its holders with fleet role show %s, and change or revoke them first", name)
		case widens && outlasts(holder, by):
			return policy.Denied("operator %q may not add permissions to role %s: %q would have them after %s, when their own expire",
				by.Name, name, holder.Name, formatTime(by.Until))
		}
	}

	// A role that an identity provider gives to a group has future holders, without an end. Restore
	// has not loaded the providers yet, so it skips this check.
	signerExpires := by.Until != 0
	if widens && signerExpires && s.MapsRole(name) {
		return policy.Denied(
			"operator %q may not add permissions to role %s: an identity provider would give them after %s, when their own expire",
			by.Name, name, formatTime(by.Until))
	}

	if old == nil {
		existing := slices.DeleteFunc(s.Roles(), func(r *state.Role) bool { return r.At(state.Present) == nil })
		if len(existing) >= policy.MaxRoles {
			return fleet.Errorf(fleet.TooLarge, "the fleet has reached the limit of %d roles", policy.MaxRoles).
				WithHint("remove one with: fleet role rm NAME")
		}
	}
	return s.requireSignedLabels(role.Rules)
}

// widensRole reports whether the next version of a role adds permissions, could be easier to get
// approved, or allows longer access.
func (s *step) widensRole(name string, next *fleet.AccessRole) bool {
	current := policy.OfRules(s.RulesAt(name, state.Present))
	if _, adds := current.Lacks(policy.OfRules(next.Rules)); adds {
		return true
	}

	if was := s.ApproversAt(name, state.Present); was != nil {
		if next.Approvers == nil || next.Approvers.Required < was.Required || !sameSet(next.Approvers.From, was.From) {
			return true
		}
	}

	oldLimit := policy.MaxDuration(s.Role(name).VersionAt(state.Present).Terms)
	if oldLimit == 0 { // unlimited
		return false
	}
	newLimit := policy.MaxDuration(next.RoleTerms)
	return newLimit == 0 || newLimit > oldLimit
}

// holders returns the operators and leases that hold a role.
func (s *step) holders(role string) []*fleet.Operator {
	holders := slices.DeleteFunc(s.Operators(), func(o *fleet.Operator) bool { return !slices.Contains(o.Roles, role) })
	for _, l := range s.Leases() {
		if slices.Contains(l.Roles, role) && s.LeaseInUse(l, s.stamp) {
			holders = append(holders, l.Holder())
		}
	}
	return holders
}

// mayOf returns the value of an operator's May field. It is "*" for the admin role, and empty
// for other roles.
func mayOf(may, roles []string) []string {
	if slices.Contains(roles, policy.Admin) {
		return []string{entry.AllOperations}
	}
	return may
}

// findExcessPermission describes a permission that o has and the signer, by, lacks.
func (s *step) findExcessPermission(by, o *fleet.Operator) (what string, exceeds bool) {
	// Without roles or a lease, compare the plain lists of operations, as releases before roles did.
	if !by.Limited() && !o.Limited() && o.Parent == "" {
		permission, exceeds := firstMissingPermission(by, o.May)
		return fmt.Sprintf("%q", permission), exceeds
	}
	return policy.Of(by).Lacks(policy.Of(s.WithRules(o, state.Present)))
}

// CheckOwner checks that the signer, by, may make the named service account an object's owner
// at stamp. The account may outlive the signer, but must not have more permissions.
func CheckOwner(v state.View, by *fleet.Operator, name string, stamp int64) (*fleet.Operator, error) {
	mine := policy.Of(by)
	if err := mine.Check(policy.Request{Operation: policy.ActAs, Name: name}); err != nil {
		return nil, err
	}

	owner := v.ServiceAccountAt(fleet.OperatorName(name), stamp)
	if owner == nil || owner.Over(stamp) {
		return nil, fleet.Errorf(fleet.NotFound, "service account %.80q not found, or expired", name).
			WithHint("add one with: fleet operator add NAME --service --role ROLE")
	}
	if what, lacks := mine.Lacks(policy.Of(owner)); lacks {
		return nil, policy.Denied("operator %q may not act as %q without having %s", by.Name, name, what)
	}
	return owner, nil
}

// checkRoles verifies that each role's stored definition matches the rules in effect.
func (r *restorer) checkRoles() error {
	if level := r.step.Features(); level < entry.Level5 && len(r.step.Roles())+len(r.step.Leases()) > 0 {
		return fmt.Errorf("the snapshot has roles or leases, which feature level %d does not support", level)
	}

	for _, role := range r.step.Roles() {
		last := role.Versions[len(role.Versions)-1]
		d := r.step.Definition(fleet.RoleType, role.Name)
		missing := d == nil && last.Rules != nil // the tombstone of a removed role may have been pruned
		differs := d != nil && d.Newest().Index != last.Index
		if missing || differs {
			return fmt.Errorf("the definition of role %s does not match its last change", role.Name)
		}
	}
	return nil
}
