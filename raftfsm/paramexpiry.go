package raftfsm

// A stored parameter can have an Expiration policy, which deletes it at a given time. An operator sets
// the policy with a signed request, and it is stored in an annotation of the parameter. An annotation
// has the log index of its request, and the state keeps that request for as long as the annotation.
//
// A deletion leaves a tombstone: a version that is marked Removed. A replica does not trust the leader's
// snapshots, so it requires proof that an operator asked for each tombstone. Usually that is the signed
// request to delete. A parameter that expires has no such request, so its tombstone keeps the annotation,
// and the request that set the policy is the proof. No other tombstone has an annotation.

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
		return nil, nil // it is already deleted, by an earlier copy of this entry or by an operator
	}
	if !parampolicy.Of(d).Expired(time.Unix(0, s.stamp)) {
		return nil, fleet.Errorf(fleet.Conflict, "parameter %s has not expired", d.Name)
	}

	// The operator's name is in the signature of the request that set the policy.
	policies := policiesAnnotation(d)
	policyRequest := s.DefineRequest(policies.Index)
	proof, err := identity.ParseProof(policyRequest.Proof)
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

	// A request can change several definitions. item is its part for d.
	policyRequest, item := r.signedItem(d, policiesAnnotation(d).Index)
	if item == nil {
		return false
	}

	v := d.Newest()
	isTombstone := v.Removed && v.Content.IsZero() && len(v.Attributes) == 0
	if !isTombstone {
		return false
	}

	// The tombstone must be in the name of the operator who set the policy, and be newer than
	// item.Expect, the latest version at that time.
	if v.Operator != policyRequest.operator || v.N <= item.Expect {
		return false
	}

	// The policy must have been due at the time of the deletion. A date after the snapshot's own time
	// would let a leader delete the parameter early.
	if v.Stamp > r.step.LastStamp() {
		return false
	}
	return parampolicy.Of(d).Expired(time.Unix(0, v.Stamp))
}

// checkPolicies rejects a snapshot's definition d if it has policies that this replica knows to be
// replaced or removed. They are still signed, so a leader could otherwise use them to delete the parameter.
// known is the same definition in r.old, the replica's state before the snapshot.
func (r *restorer) checkPolicies(known, d *fleet.Definition) error {
	if len(parampolicy.Of(d)) == 0 {
		return nil
	}

	// Different policies are acceptable only if they come from a request that is new to this replica.
	policies := policiesAnnotation(d)
	alreadyApplied := r.old.DefineRequest(policies.Index) != nil
	if alreadyApplied && policies != policiesAnnotation(known) {
		return fmt.Errorf("the policies of %s %s would be rolled back", d.Type, d.Name)
	}
	return nil
}
