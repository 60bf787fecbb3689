package raftfsm

// This file creates, changes and revokes operators. Each handler gets the signer as "by", who can
// neither grant nor take away a permission that they lack themselves.
//
// Every change is also stored with its signature, as an "appointment", so that a snapshot can be
// verified; see restoreoperators.go.

import (
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func createOperator(s *step, e *entry.CreateOperator, by *fleet.Operator) (string, error) {
	req, err := entry.ParseCreateOperator(e.Request)
	if err != nil {
		return "", err
	}
	return s.newOperator(operatorOf(req), by, e.Kind(), &e.Authority)
}

// appointOperator is like createOperator, but is signed by the root key, which can grant any
// permission.
func appointOperator(s *step, e *entry.AppointOperator, root *fleet.Operator) (string, error) {
	req, err := entry.ParseCreateOperator(e.Request)
	if err != nil {
		return "", err
	}
	return s.newOperator(operatorOf(req), root, e.Kind(), &e.Authority)
}

func operatorOf(req *entry.CreateOperatorV1) *fleet.Operator {
	return &fleet.Operator{Name: fleet.OperatorName(req.Name), Keys: []fleet.PublicKey{req.Key()}, May: req.May}
}

// newOperator creates an operator or service account.
func (s *step) newOperator(o, by *fleet.Operator, kind entry.Kind, a *entry.Authority) (string, error) {
	if err := s.checkCanGrant(by, o); err != nil {
		return "", err
	}

	if old := s.Operator(o.Name); old != nil {
		isRepeat := slices.Equal(old.Keys, o.Keys) && samePermissions(old, o)
		if isRepeat && s.Features() >= repeatedOperatorsLevel {
			return string(o.Name), nil
		}
		return "", fleet.Errorf(fleet.Conflict, "operator %q already exists with a different key or permissions", o.Name).
			WithHint("list operators with fleet operator ls; change the permissions with fleet operator put %s, "+
				"or revoke them first with fleet operator rm %s", o.Name, o.Name)
	}
	if s.IsPerson(o.Name) {
		return "", fleet.Errorf(fleet.Conflict, "%q is the name of a person who logged in", o.Name).WithHint("choose another name")
	}
	if s.LeaseNamed(o.Name, s.stamp) != nil {
		return "", fleet.Errorf(fleet.Conflict, "%q is the name of a lease", o.Name).
			WithHint("choose another name, or revoke it first with: fleet revoke %s", o.Name)
	}

	if len(s.Operators()) >= entry.MaxOperators {
		return "", fleet.Errorf(fleet.TooLarge, "the fleet has reached the limit of %d operators", entry.MaxOperators).
			WithHint("revoke one first with: fleet operator rm NAME")
	}
	for _, key := range o.Keys {
		if err := s.checkNewKey(key); err != nil {
			return "", err
		}
	}

	o.Created = s.stamp
	s.PutOperator(o)
	s.storeAppointment(kind, a)
	return string(o.Name), nil
}

// checkNewKey rejects a key of an operator, a former operator or a stored lease.
func (s *step) checkNewKey(key fleet.PublicKey) error {
	const own = "each operator needs their own key: generate a new one"
	// Compare whole keys instead of looking up the key ID. Earlier releases do, and all voters must
	// reach the same result.
	for _, o := range s.Operators() {
		if slices.Contains(o.Keys, key) {
			return fleet.Errorf(fleet.Conflict, "the key already belongs to operator %q", o.Name).WithHint(own)
		}
	}
	if l := s.Lease(key.ID()); l != nil {
		return fleet.Errorf(fleet.Conflict, "the key already belongs to lease %q", l.Name).WithHint(own)
	}
	for _, o := range s.FormerOperators() {
		if slices.Contains(o.Keys, key) {
			return fleet.Errorf(fleet.Conflict, "the key belonged to operator %q, who was revoked at %s", o.Name, formatTime(o.Ended)).
				WithHint("a revoked key cannot be reused: generate a new one")
		}
	}
	return nil
}

// checkCanGrant checks that the signer, by, holds all of o's permissions for at least as long as o would.
func (s *step) checkCanGrant(by, o *fleet.Operator) error {
	for _, role := range o.Roles {
		if s.RulesAt(role, state.Present) == nil {
			return fleet.Errorf(fleet.NotFound, "role %q not found", role).WithHint("list them with: fleet role ls")
		}
	}

	if what, exceeds := s.findExcessPermission(by, o); exceeds {
		return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException",
			"operator %q may not grant %s without having that permission", by.Name, what)
	}
	if outlasts(o, by) {
		return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException",
			"operator %q may not grant permissions that outlast their own, which expire at %s", by.Name, formatTime(by.Until)).
			WithHint("use --until %s", formatTime(by.Until))
	}
	if o.Until != 0 && o.Until <= s.stamp {
		return fleet.Errorf(fleet.Invalid, "the expiry time %s is in the past", formatTime(o.Until))
	}
	return nil
}

// outlasts reports whether a still has its permissions after those of b have expired.
func outlasts(a, b *fleet.Operator) bool {
	if b.Until == 0 {
		return false
	}
	return a.Until == 0 || a.Until > b.Until
}

// putOperator changes an operator's permissions, or creates an operator that
// CreateOperator cannot express.
func putOperator(s *step, e *entry.PutOperator, by *fleet.Operator) (string, error) {
	req, err := entry.ParsePutOperator(e.Request)
	if err != nil {
		return "", err
	}
	if entry.NamesRoleFields(e.Request) {
		if err := s.requireRoles(); err != nil {
			return "", err
		}
	}

	next := &fleet.Operator{
		Name:  fleet.OperatorName(req.Name),
		May:   mayOf(req.May, req.Roles),
		Roles: req.Roles,
		Until: s.TimeResets().Expiry(s.stamp, req.Until*int64(time.Second)), // Restore replays changes from before a reset
	}

	// A key or Service asks for a new operator. Otherwise the request changes an existing one.
	if req.PublicKey != "" {
		next.Keys = []fleet.PublicKey{req.Key()}
	}
	if req.PublicKey != "" || req.Service {
		return s.newOperator(next, by, e.Kind(), &e.Authority)
	}

	if err := s.changePermissions(next, by, e); err != nil {
		return "", err
	}
	return req.Name, nil
}

// changePermissions replaces an existing operator with next, which inherits their keys and history.
func (s *step) changePermissions(next, by *fleet.Operator, e *entry.PutOperator) error {
	o := s.Operator(next.Name)
	if o == nil {
		return errNoOperator(s.View, next.Name)
	}
	if err := s.checkCanChangeOperator(by, o); err != nil {
		return err
	}
	if err := s.checkCanGrant(by, next); err != nil {
		return err
	}
	if samePermissions(o, next) {
		return nil
	}

	next.Keys = o.Keys
	next.Created = o.Created
	// Restore needs the earlier permissions to verify the requests that were signed with them.
	earlier := fleet.Grant{May: o.May, Roles: o.Roles, Until: o.Until, Changed: s.stamp}
	next.Past = append(slices.Clip(o.Past), earlier) // Clip forces a copy, because stored rows must not change
	if !isPermanentAdmin(next) {
		if err := s.checkNotLastAdmin(o); err != nil {
			return err
		}
	}

	s.PutOperator(next)
	s.storeAppointment(e.Kind(), &e.Authority)
	return nil
}

func samePermissions(a, b *fleet.Operator) bool {
	return sameSet(a.May, b.May) && sameSet(a.Roles, b.Roles) && a.Until == b.Until
}

// checkCanChangeOperator checks that the signer, by, holds all of o's permissions and so may change or remove o.
func (s *step) checkCanChangeOperator(by, o *fleet.Operator) error {
	if what, exceeds := s.findExcessPermission(by, o); exceeds && o.Name != by.Name {
		return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException",
			"operator %q may not change or revoke %q, who has a permission that they lack (%s)", by.Name, o.Name, what)
	}
	return nil
}

// answerOperator returns the operator, or a stub with only the name if they were revoked.
func answerOperator(s *step, name string) any {
	if o := s.Operator(fleet.OperatorName(name)); o != nil {
		return o
	}
	return &fleet.Operator{Name: fleet.OperatorName(name)}
}

// isPermanentAdmin reports whether an operator has a key, all permissions and no expiry.
func isPermanentAdmin(o *fleet.Operator) bool {
	return slices.Contains(o.May, entry.AllOperations) && o.Until == 0 && !o.Service()
}

// checkNotLastAdmin returns an error if o is the last permanent administrator.
func (s *step) checkNotLastAdmin(o *fleet.Operator) error {
	isOtherAdmin := func(other *fleet.Operator) bool { return other.Name != o.Name && isPermanentAdmin(other) }
	if isPermanentAdmin(o) && !slices.ContainsFunc(s.Operators(), isOtherAdmin) {
		return fleet.Errorf(fleet.Conflict, "%q is the last operator with all permissions", o.Name).
			WithHint("add another first: fleet operator add NAME --admin --key PUBLICKEY")
	}
	return nil
}

// deleteOperator revokes an operator.
func deleteOperator(s *step, e *entry.DeleteOperator, by *fleet.Operator) (string, error) {
	req, err := entry.ParseDeleteOperator(e.Request)
	if err != nil {
		return "", err
	}

	o := s.Operator(fleet.OperatorName(req.Name))
	if o == nil {
		revoked := slices.ContainsFunc(s.FormerOperators(), func(f *state.FormerOperator) bool { return string(f.Name) == req.Name })
		if revoked && s.Features() >= repeatedOperatorsLevel {
			return req.Name, nil
		}
		return "", errNoOperator(s.View, fleet.OperatorName(req.Name))
	}

	if err := s.checkCanChangeOperator(by, o); err != nil {
		return "", err
	}
	if err := s.checkNotLastAdmin(o); err != nil {
		return "", err
	}

	s.RevokeOperator(&state.FormerOperator{Operator: *o, Ended: s.stamp, Index: s.index})
	s.storeAppointment(entry.KindDeleteOperator, &e.Authority)
	return req.Name, nil
}

func answerOperatorName(_ *step, name string) any { return fleet.OperatorName(name) }

func errNoOperator(v state.View, name fleet.OperatorName) error {
	former := v.FormerOperators()
	for _, o := range slices.Backward(former) {
		if o.Name == name {
			return fleet.Errorf(fleet.NotFound, "operator %q was revoked at %s", name, formatTime(o.Ended))
		}
	}
	return fleet.Errorf(fleet.NotFound, "operator %q not found", name).WithHint("list them with: fleet operator ls")
}

// sameSet reports whether two lists without duplicates have the same elements.
func sameSet(a, b []string) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(word string) bool { return !slices.Contains(b, word) })
}

// firstMissingPermission returns the first permission in may that the operator does not have, if any.
func firstMissingPermission(o *fleet.Operator, may []string) (permission string, missing bool) {
	if slices.Contains(o.May, entry.AllOperations) {
		return "", false
	}

	for _, permission := range may {
		if o.Limited() && policy.Of(o).Unlimited(permission) {
			continue // one of the operator's roles grants it without restrictions
		}
		// Unrestricted StartSession covers every per-account session permission.
		covered := entry.IsSessionPermission(permission) && slices.Contains(o.May, entry.StartSession)
		if !covered && !slices.Contains(o.May, permission) {
			return permission, true
		}
	}
	return "", false
}

// storeAppointment stores a signed operator or role change as an appointment.
func (s *step) storeAppointment(kind entry.Kind, a *entry.Authority) {
	s.PutAppointment(&state.Appointment{Index: s.index, Kind: kind, Stamp: s.stamp, Request: a.Request, Proof: a.Proof})
}
