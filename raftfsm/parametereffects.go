package raftfsm

// A runbook can store a parameter. No operator is present to sign that, so it is an effect: k voters
// sign the Define request, and their attestation is stored in place of a proof. The request names no
// type, and always means a parameter. Voters therefore cannot define anything else, such as a role.

import (
	"errors"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const defineParameter = entry.DefineOperation + entry.ParameterType

// parseParameterEffect returns the only item of a request, which must add a version and do nothing else.
func parseParameterEffect(request []byte) (*entry.DefineItemV1, error) {
	req, err := entry.ParseDefine(request)
	if err != nil {
		return nil, err
	}

	item := &req.Items[0] // ParseDefine requires one
	onlyAddsVersion := !item.Digest().IsZero() && len(item.Labels) == 0 && !item.Annotates()
	if len(req.Items) > 1 || !onlyAddsVersion {
		return nil, fleet.Errorf(fleet.Invalid, "an execution can only add a version to one parameter")
	}
	return item, nil
}

// MayPutParameter checks that a principal may store a parameter.
func MayPutParameter(by *fleet.Operator, name string) error {
	return policy.Of(by).Check(policy.Request{Operation: defineParameter, Name: name})
}

// checkParameterEffect returns an error if owner cannot store the requested version at stamp.
func checkParameterEffect(v state.View, owner *fleet.Operator, request []byte, stamp int64) error {
	if v.Features() < entry.Level7 {
		return fleet.Errorf(fleet.Unavailable, "not all voters let runbooks store parameters yet")
	}
	item, err := parseParameterEffect(request)
	if err != nil {
		return err
	}
	if err := MayPutParameter(owner, item.Name); err != nil {
		return err
	}

	// Leave room for the largest entry, so that the answer does not depend on the value.
	if v.DefinedBytes() > entry.MaxDefined-entry.MaxSize {
		return fleet.Errorf(fleet.TooLarge, "documents and parameters have reached the fleet's %d MiB limit", entry.MaxDefined>>20).
			WithHint(entry.DefinedRemedy)
	}
	return newConfinement(v, owner, stamp).check(defineParameter, request)
}

// storeParameter applies an effect that checkParameterEffect has accepted.
func (s *step) storeParameter(effect *entry.Effect, sent *entry.DerivedEffect) error {
	item, err := parseParameterEffect(sent.Request)
	if err != nil {
		return err
	}
	if len(sent.Content) == 0 || fleet.Sum(sent.Content) != item.Digest() {
		return fleet.Errorf(fleet.Unauthenticated, "the value of %s is not the one that the voters signed", item.Name)
	}
	d, err := s.buildDefinitionRow(entry.ParameterType, item, effect.Operator)
	if err != nil {
		return err
	}

	s.PutDefinedContent(sent.Content)
	s.PutDefineRequest(&state.DefineRequest{Index: s.index, Stamp: s.stamp, Request: sent.Request, Attestation: &sent.Attestation})
	s.PutDefinition(d)

	// The audit line is like that of an operator's change, so it produces the same event.
	details := s.defineDetail(entry.ParameterType, item)
	details["Execution"] = effect.Execution
	s.record(fleet.Activity{
		Kind:     fleet.AuditChange,
		Action:   defineParameter,
		Outcome:  fleet.OutcomeSuccess,
		Operator: effect.Operator,
		Target:   item.Name,
		Detail:   details,
	})
	return nil
}

// loadParameterEffect verifies a snapshot's Define request that has an attestation. It is either a
// runbook's new version, or the deletion of an expired parameter.
func (r *restorer) loadParameterEffect(row *state.DefineRequest) error {
	kind, level, parseItem := entry.KindDefine, entry.Level7, parseParameterEffect
	if isSignedExpiry(row) {
		kind, level, parseItem = entry.KindExpireParameter, entry.Level8, parseExpiry
	}
	if r.step.Features() < level {
		return errors.New("the feature level does not let voters sign this change of a parameter")
	}

	known := r.old.DefineRequest(row.Index)
	seen := known != nil && sameStatement(known.Attestation, row.Attestation)
	if !seen && row.Stamp < r.old.LastStamp() {
		return fmt.Errorf("a run's request is dated %s, but this replica never applied it or has already pruned it", formatTime(row.Stamp))
	}
	if err := r.checkAttestation(row.Attestation, kind, row.Request, row.Stamp, seen); err != nil {
		return err
	}

	effect, err := row.Attestation.Parse(row.Request)
	if err != nil {
		return err
	}
	item, err := parseItem(row.Request)
	if err != nil {
		return err
	}

	r.defines[row.Index] = []*signedDefine{{
		typ:      entry.ParameterType,
		operator: effect.Operator,
		stamp:    row.Stamp,
		items:    map[string]*entry.DefineItemV1{item.Name: item},
	}}
	r.step.PutDefineRequest(row)
	return nil
}
