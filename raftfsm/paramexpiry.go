package raftfsm

// A deleted definition leaves a tombstone, and a snapshot must prove that an operator asked for it.
// Usually the proof is the signed request at the tombstone's log index. A parameter that expires has no
// such request. Its tombstone keeps the annotation with the policies instead, and with it the signed
// request that stored them. No other tombstone has an annotation.

import (
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/parampolicy"
	"fleet/raftfsm/entry"
)

const expiringType = "Parameter"

// applyExpireParameter deletes a parameter, in the name of the operator who stored its Expiration policy.
func applyExpireParameter(s *step, e *entry.ExpireParameter) (any, error) {
	s.setTime(e.Stamp)
	if s.Features() < entry.ParameterPolicyLevel {
		return nil, fleet.Errorf(fleet.Unavailable, "not all voters support parameter policies yet")
	}

	d := s.Definition(expiringType, e.Name)
	if d == nil || d.Newest().Removed {
		return nil, nil // a retry, or an operator was faster
	}
	if !parampolicy.Of(d).Expired(time.Unix(0, s.stamp)) {
		return nil, fleet.Errorf(fleet.Conflict, "parameter %s has not expired", d.Name)
	}

	policies := policiesAnnotation(d)
	proof, err := identity.ParseProof(s.DefineRequest(policies.Index).Proof)
	if err != nil {
		return nil, err
	}

	tombstone := fleet.DefinitionVersion{N: d.Newest().N + 1, Removed: true, Operator: proof.Operator, Stamp: s.stamp, Index: s.index}
	s.PutDefinition(&fleet.Definition{
		Type:        d.Type,
		Name:        d.Name,
		Versions:    []fleet.DefinitionVersion{tombstone},
		Annotations: []fleet.DefinitionAnnotation{policies},
	})
	s.record(fleet.Activity{
		Kind:     fleet.AuditChange,
		Action:   entry.DefineOperation + d.Type,
		Outcome:  fleet.OutcomeSuccess,
		Operator: proof.Operator,
		Target:   d.Name,
		Detail:   detail{"Operation": "Delete", "Policy": parampolicy.Expiration},
	})
	return nil, nil
}

// policiesAnnotation returns the annotation with a parameter's policies, or an empty one.
func policiesAnnotation(d *fleet.Definition) fleet.DefinitionAnnotation {
	for _, a := range d.Annotations {
		if a.Key == fleet.PoliciesAnnotation {
			return a
		}
	}
	return fleet.DefinitionAnnotation{}
}

// expirySigned reports whether a snapshot's definition is a tombstone that applyExpireParameter could have
// written. The caller must also check that its annotations are signed.
func (r *restorer) expirySigned(d *fleet.Definition) bool {
	if r.step.Features() < entry.ParameterPolicyLevel || d.Type != expiringType || len(d.Versions) != 1 {
		return false
	}
	signed, item := r.signedItem(d, policiesAnnotation(d).Index)
	if item == nil {
		return false
	}

	v := d.Newest()
	isTombstone := v.Removed && v.Content.IsZero() && len(v.Attributes) == 0
	followsRequest := v.N > item.Expect && v.Operator == signed.operator
	wasDue := v.Stamp <= r.step.LastStamp() && parampolicy.Of(d).Expired(time.Unix(0, v.Stamp))
	return isTombstone && followsRequest && wasDue
}

// checkPolicies rejects a snapshot's definition d if it has policies that this replica knows to be
// replaced or removed. They are still signed, so a leader could otherwise use them to delete the parameter.
func (r *restorer) checkPolicies(known, d *fleet.Definition) error {
	if len(parampolicy.Of(d)) == 0 {
		return nil
	}

	policies := policiesAnnotation(d)
	alreadyApplied := r.old.DefineRequest(policies.Index) != nil
	if alreadyApplied && policies != policiesAnnotation(known) {
		return fmt.Errorf("the policies of %s %s would be rolled back", d.Type, d.Name)
	}
	return nil
}
