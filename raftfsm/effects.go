package raftfsm

// This file applies effects: the labels, leases and parameters that executions create.
//
// Such a change normally carries a proof, which is an operator's signature. An execution, such as a
// runbook's run, advances without an operator, so the voters sign an attestation of the request
// instead. The change is still limited by the permissions of the execution's owner. The attestation
// is stored with the result, so that Restore can verify it after the execution has been deleted.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// CheckEffect returns an error if owner cannot make the requested change at stamp.
func CheckEffect(v state.View, owner *fleet.Operator, kind entry.Kind, request []byte, stamp int64) error {
	switch kind { //nolint:exhaustive // storeEffect rejects the kinds that are not effects
	case entry.KindCreateLease:
		return checkLeaseEffect(v, owner, request, stamp)
	case entry.KindDefine:
		return checkParameterEffect(v, owner, request, stamp)
	default:
		return checkLabelEffect(v, owner, kind, request, stamp)
	}
}

// checkLabelEffect returns an error if owner cannot set or remove the requested labels at stamp.
func checkLabelEffect(v state.View, owner *fleet.Operator, kind entry.Kind, request []byte, stamp int64) error {
	var host string
	var set []entry.Tag
	var removed []string
	switch kind { //nolint:exhaustive // only these change labels
	case entry.KindAddTags:
		req, err := entry.ParseAddTags(request)
		if err != nil {
			return err
		}
		host = req.ResourceId
		set = req.Tags
	case entry.KindRemoveTags:
		req, err := entry.ParseRemoveTags(request)
		if err != nil {
			return err
		}
		host = req.ResourceId
		removed = req.TagKeys
	}

	// A label change must pass the same checks as an operator's: the owner has the operation at all,
	// their roles cover this host and these labels, and no session recording is evaded.
	if err := policy.Of(owner).Check(policy.Request{Operation: kind.Operation(), Partial: true}); err != nil {
		return err
	}
	if err := newConfinement(v, owner, stamp).check(kind.Operation(), request); err != nil {
		return err
	}
	return checkStillRecorded(v, owner, host, set, removed)
}

// checkLeaseEffect returns an error if owner cannot issue the requested lease at stamp.
func checkLeaseEffect(v state.View, owner *fleet.Operator, request []byte, stamp int64) error {
	l := &state.Lease{
		Stamp:       stamp,
		Created:     stamp,
		ParentKey:   owner.Keys[0].ID(),
		Request:     request,
		Attestation: &entry.Attestation{}, // a placeholder: the voters may not have signed yet
	}
	if err := readLeaseRequest(l, stamp); err != nil {
		return err
	}
	l.Parent = owner.Name

	// admitLease is a method of step, but only reads, so it needs no write transaction.
	readOnly := &step{Txn: &state.Txn{View: v}, stamp: stamp}
	return readOnly.admitLease(l, owner)
}

// applyEffect applies the change in the signed execution record d, if it has one. The record holds
// only a digest. The change itself, sent, comes beside it in the log entry and must match.
func (s *step) applyEffect(d *entry.Derived, sent *entry.DerivedEffect) error {
	e := &d.Execution
	if sent == nil && d.Effect == nil {
		return nil
	}

	if !s.isSignedEffect(d, sent) {
		return fleet.Errorf(fleet.Unauthenticated,
			"the label or lease change does not match what the voters signed for execution %s", e.ID)
	}
	effect, err := sent.Attestation.Parse(sent.Request)
	if err != nil {
		return err
	}

	if s.StoppedBy(e.ID) != "" && !s.mayChangeAfterStop(e) {
		return fleet.Errorf(fleet.Conflict, "execution %s was stopped", e.ID)
	}
	owner, err := s.ExecutionOwner(e, s.stamp)
	if err != nil {
		return err
	}
	if err := CheckEffect(s.View, owner, effect.Kind, sent.Request, s.stamp); err != nil {
		return err
	}

	if effect.Kind == entry.KindDefine {
		return s.storeParameter(effect, sent)
	}
	target, err := s.storeEffect(effect.Kind, sent, owner)
	if err != nil {
		return err
	}
	s.recordEffect(e, effect.Kind, target, string(sent.Request))
	return nil
}

// mayChangeAfterStop reports whether the newest step of a stopped execution may still make its change.
func (s *step) mayChangeAfterStop(e *fleet.Execution) bool {
	if len(e.Steps) == 0 {
		return false
	}
	newest := &e.Steps[len(e.Steps)-1]

	// Below Level8 only onCancel steps may, so a run whose stop waits for another step is stuck.
	stopWaitsForIt := newest.Protected && !s.ForceStopped(e.ID) && s.Features() >= protectedStepsLevel
	return newest.Cleanup || stopWaitsForIt
}

// isSignedEffect reports whether sent is the change that the record d names, and has the voters' signatures.
func (s *step) isSignedEffect(d *entry.Derived, sent *entry.DerivedEffect) bool {
	if sent == nil || d.Effect == nil {
		return false
	}
	return *d.Effect == fleet.Sum(sent.Attestation.Statement) && sent.Attestation.SignedBy(s.Trust())
}

// storeEffect makes a permitted change, and returns the name of the lease or the ID of the host.
func (s *step) storeEffect(kind entry.Kind, sent *entry.DerivedEffect, owner *fleet.Operator) (string, error) {
	asked := entry.Authority{Request: sent.Request}
	switch kind { //nolint:exhaustive // no other kind is an effect
	case entry.KindCreateLease:
		l := &state.Lease{Stamp: s.stamp, Created: s.stamp, Request: sent.Request, Attestation: &sent.Attestation}
		if err := populateLease(l); err != nil {
			return "", err
		}
		s.putLease(l)
		return string(l.Name), nil

	case entry.KindAddTags:
		host, err := addTags(s, &entry.AddTags{Authority: asked}, owner)
		if err != nil {
			return "", err
		}
		// The stored request has no proof, so Restore needs the voters' signatures instead.
		if row := s.Request(kind, labelObject(fleet.NodeID(host), s.index)); row != nil {
			attested := *row
			attested.Attestation = &sent.Attestation
			s.PutRequest(&attested)
		}
		return host, nil

	case entry.KindRemoveTags:
		return removeTags(s, &entry.RemoveTags{Authority: asked}, owner)

	default:
		return "", fleet.Errorf(fleet.Invalid, "an execution cannot make the change %s", kind)
	}
}

func (s *step) recordEffect(e *fleet.Execution, kind entry.Kind, target, request string) {
	a := fleet.Activity{
		Kind:     fleet.AuditChange,
		Action:   kind.Operation(),
		Outcome:  fleet.OutcomeSuccess,
		Operator: e.Owner,
		Target:   target,
		Detail:   detail{"Request": request, "Execution": e.ID},
	}
	if kind != entry.KindCreateLease {
		a.Hosts = AuditHosts(s.View, fleet.NodeID(target))
	}
	s.record(a)
}

// HeldByRun reports whether an unfinished run of a runbook has set l as a temporary label.
func HeldByRun(v state.View, l fleet.HeldLabel) bool {
	return slices.ContainsFunc(v.OpenExecutions(), func(e *state.Execution) bool {
		return e.Run != nil && slices.Contains(e.Run.Labels, l)
	})
}

// releaseLabels removes the temporary labels of a finished run. It checks no permissions,
// because the labels must be removed even if the owner has lost access.
func (s *step) releaseLabels(e *fleet.Execution) error {
	if e.Open() || e.Run == nil {
		return nil
	}

	for _, l := range e.Run.Labels {
		// Leave a label that was changed in the meantime, or that another run still holds.
		host := s.Successor(l.Host) // a replacement inherits the labels
		n := s.Node(host)
		stillSet := n != nil && fleet.HasLabels(n.Labels, []fleet.LabelFilter{{Key: l.Key, Values: []string{l.Value}}})
		if !stillSet || HeldByRun(s.View, l) {
			continue
		}

		remove := func(labels map[string]string) error {
			delete(labels, l.Key)
			return nil
		}
		if _, err := s.relabel(string(host), nil, remove); err != nil {
			return err
		}
		s.recordEffect(e, entry.KindRemoveTags, string(host), `{"TagKeys":["`+l.Key+`"]}`) // label keys need no escapes
	}
	return nil
}
