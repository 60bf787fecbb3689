package raftfsm

// A stored parameter can have an Expiration policy, which deletes it at a given time. An operator sets
// the policy with a signed request, and it is stored in an annotation of the parameter. An annotation
// has the log index of its request, and the state keeps that request for as long as the annotation.
//
// The leader chooses the time of an entry, so from entry.Level8, k voters must also sign the deletion,
// each by its own clock. It is then an effect, like a parameter that a runbook stores.
//
// A deletion leaves a tombstone: a version that is marked Removed. A replica does not trust the leader's
// snapshots, so it requires a signed request for each tombstone. Below entry.Level8, an expired
// parameter has none. Its tombstone keeps the annotation instead, and the request that set the policy is
// the proof. No other tombstone has an annotation.

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/parampolicy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const expiringType = "Parameter"

// ExpiryEffect returns what voters sign at stamp to delete a parameter, in the name of the operator who
// stored its policies. It does not check that a policy is due.
func ExpiryEffect(v state.View, d *fleet.Definition, stamp int64) (*entry.DerivedEffect, error) {
	author, err := policyAuthor(v, d)
	if err != nil {
		return nil, err
	}
	request, err := json.Marshal(entry.DefineV1{Items: []entry.DefineItemV1{{Name: d.Name, Expect: d.Newest().N, Remove: true}}})
	if err != nil {
		return nil, err
	}

	trust := v.Trust()
	effect := entry.Effect{
		Signers:  entry.Signers{Fleet: trust.Fleet, Epoch: trust.Epoch, TrustVersion: trust.Version, Stamp: stamp},
		Kind:     entry.KindExpireParameter,
		Body:     fleet.Sum(request),
		Operator: author,
		Policy:   policiesAnnotation(d).Index,
	}
	return &entry.DerivedEffect{Request: request, Attestation: entry.Attestation{Statement: effect.Encode()}}, nil
}

// policyAuthor returns the operator who stored the policies of a parameter that has some.
func policyAuthor(v state.View, d *fleet.Definition) (fleet.OperatorName, error) {
	proof, err := identity.ParseProof(v.DefineRequest(policiesAnnotation(d).Index).Proof)
	if err != nil {
		return "", err
	}
	return proof.Operator, nil
}

// applyExpireParameter deletes a parameter, in the name of the operator who stored its Expiration policy.
func applyExpireParameter(s *step, e *entry.ExpireParameter) (any, error) {
	s.setTime(e.Stamp)
	if s.Features() < entry.Level7 {
		return nil, fleet.Errorf(fleet.Unavailable, "not all voters support parameter policies yet")
	}

	d := s.Definition(expiringType, e.Name)
	if d == nil || d.Newest().Removed {
		return nil, nil // it is already deleted, by an earlier copy of this entry or by an operator
	}
	if !parampolicy.Of(d).Expired(time.Unix(0, s.stamp)) {
		return nil, fleet.Errorf(fleet.Conflict, "parameter %s has not expired", d.Name)
	}
	author, err := policyAuthor(s.View, d)
	if err != nil {
		return nil, err
	}

	tombstone := &fleet.Definition{
		Type:     d.Type,
		Name:     d.Name,
		Versions: []fleet.DefinitionVersion{{N: d.Newest().N + 1, Removed: true, Operator: author, Stamp: s.stamp, Index: s.index}},
	}
	if s.Features() < signedExpiryLevel {
		tombstone.Annotations = []fleet.DefinitionAnnotation{policiesAnnotation(d)}
	} else if err := s.storeSignedExpiry(d, e.Removal); err != nil {
		return nil, err
	}
	s.PutDefinition(tombstone)

	s.record(fleet.Activity{
		Kind:     fleet.AuditChange,
		Action:   entry.DefineOperation + d.Type,
		Outcome:  fleet.OutcomeSuccess,
		Operator: author,
		Target:   d.Name,
		Detail:   detail{"Operation": "Delete", "Policy": parampolicy.Expiration},
	})
	return nil, nil
}

// storeSignedExpiry requires that k current voters have just signed the deletion of d, with the value and
// the policies that it has now. It stores their signatures for Restore.
func (s *step) storeSignedExpiry(d *fleet.Definition, sent *entry.DerivedEffect) error {
	if sent == nil || !sent.Attestation.SignedBy(s.Trust()) {
		return fleet.Errorf(fleet.Unauthenticated, "the voters did not sign that parameter %s has expired", d.Name)
	}
	signed, err := sent.Attestation.Parse(sent.Request)
	if err != nil {
		return err
	}

	current, err := ExpiryEffect(s.View, d, signed.Stamp)
	if err != nil {
		return err
	}
	if !sameStatement(&current.Attestation, &sent.Attestation) || !withinDerivedLife(s.stamp, signed.Stamp) {
		return fleet.Errorf(fleet.Conflict, "the voters' signatures for the expiry of parameter %s are outdated", d.Name)
	}

	s.PutSigningTrust(s.Trust())
	s.PutDefineRequest(&state.DefineRequest{Index: s.index, Stamp: s.stamp, Request: sent.Request, Attestation: &sent.Attestation})
	return nil
}

// isSignedExpiry reports whether a stored request is one that storeSignedExpiry wrote.
func isSignedExpiry(row *state.DefineRequest) bool {
	if row.Attestation == nil {
		return false
	}
	effect, err := row.Attestation.Parse(row.Request)
	return err == nil && effect.Kind == entry.KindExpireParameter
}

// parseExpiry returns the only item of the request in an ExpiryEffect.
func parseExpiry(request []byte) (*entry.DefineItemV1, error) {
	req, err := entry.ParseDefine(request)
	if err != nil {
		return nil, err
	}
	if len(req.Items) != 1 || !req.Items[0].Remove {
		return nil, errors.New("an expiry can only remove one parameter")
	}
	return &req.Items[0], nil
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
// written below entry.Level8. The caller must also check that its annotations are signed.
func (r *restorer) expirySigned(d *fleet.Definition) bool {
	if r.step.Features() < entry.Level7 || d.Type != expiringType || len(d.Versions) != 1 {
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

	// A replica that has reached the level has already applied every such deletion.
	if r.old.Features() >= signedExpiryLevel {
		known := r.old.Definition(d.Type, d.Name)
		if known == nil || !known.Newest().Removed || known.Newest().N != v.N {
			return false
		}
	}

	// The policy must have been due at the time of the deletion. A date after the snapshot's own time
	// would let a leader delete the parameter early.
	if v.Stamp > r.step.LastStamp() {
		return false
	}
	return parampolicy.Of(d).Expired(time.Unix(0, r.originalStamp(v.Stamp)))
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
