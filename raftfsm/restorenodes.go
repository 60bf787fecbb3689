package raftfsm

// This file verifies the hosts in a snapshot, which can come from a compromised voter. It follows
// the signatures that each host's row results from:
//
//  1. An operator signs an activation, which lets a limited number of hosts join until it expires.
//  2. A host signs its join request with the activation's key.
//  3. A host is removed when an operator or the host itself requests it, or another host replaces it.
//
// r.step is the state that is being loaded, and r.old is the one that this replica already has.

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func (r *restorer) loadActivation(row *fleet.Activation) error {
	if r.step.Activation(row.ID) != nil {
		return errDuplicateRow
	}

	stored, op, err := r.signedBy(entry.KindCreateActivation, string(row.ID))
	if err != nil {
		return err
	}
	req, err := entry.ParseCreateActivation(stored.Request)
	if err != nil {
		return err
	}
	want, err := newActivation(row.ID, op, stored.Stamp, req)
	if err != nil {
		return err
	}

	want.Used = row.Used // not signed; see checkActivationUse
	if err := checkRowMatches("activation", string(row.ID), row, want); err != nil {
		return err
	}
	if row.Used > row.Limit {
		return fmt.Errorf("activation %s was used %d times, exceeding its limit of %d", row.ID, row.Used, row.Limit)
	}

	r.step.PutActivation(row)
	return nil
}

// checkActivationUse rejects a snapshot in which more hosts enrolled with an activation than it counted.
func (r *restorer) checkActivationUse() error {
	s := r.step
	for _, stored := range s.Requests() {
		if stored.Kind != entry.KindCreateActivation {
			continue
		}
		req, err := entry.ParseCreateActivation(stored.Request)
		if err != nil {
			return err
		}

		// A revoked activation has no row, so only its limit is known.
		id := fleet.ActivationID(stored.Object)
		used := uint32(req.RegistrationLimit)
		if a := s.Activation(id); a != nil {
			used = a.Used
		}

		enrolled := len(s.NodesByActivation(id)) + len(s.RemovalsByActivation(id))
		if uint64(enrolled) > uint64(used) {
			return fmt.Errorf("%d nodes enrolled with activation %s, which was used %d times", enrolled, stored.Object, used)
		}
	}
	return nil
}

// loadNode verifies a host's enrollment. checkLabels verifies its labels; its address cannot
// be verified.
func (r *restorer) loadNode(row *fleet.Node) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.step.Node(row.ID) != nil || r.step.NodeByKey(row.Key) != nil {
		return errDuplicateRow
	}
	if err := r.checkNode(row); err != nil {
		return err
	}
	r.step.PutNode(row)
	return nil
}

// checkNode verifies the row of an enrolled or removed host.
func (r *restorer) checkNode(row *fleet.Node) error {
	want, err := r.nodeAtEnrollment(row)
	if err != nil {
		return err
	}
	want.Name, err = r.expectedName(want)
	if err != nil {
		return err
	}

	// These fields change after enrollment.
	want.Address = row.Address
	want.AddressEpoch = row.AddressEpoch
	want.Labels = row.Labels
	want.Index = row.Index
	if err := checkRowMatches("node", string(row.ID), row, want); err != nil {
		return err
	}

	if err := identity.CheckAddress(row.Address); err != nil {
		return err
	}
	for k, v := range row.Labels {
		if err := fleet.CheckLabel(k, v); err != nil {
			return err
		}
	}
	return nil
}

// nodeAtEnrollment rebuilds the row that a host had when it joined the fleet.
func (r *restorer) nodeAtEnrollment(row *fleet.Node) (*fleet.Node, error) {
	if row.Activation != "" {
		return r.verifyEnrollment(row.ID)
	}

	// Only the first host has no activation. Return a copy, because the caller changes it.
	first := r.genesis.Node
	return &first, nil
}

// loadRemoval verifies that an operator or the host itself requested the removal. A host
// cannot be both enrolled and removed.
func (r *restorer) loadRemoval(row *fleet.Removal) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	id := row.Node.ID
	if r.step.Node(id) != nil || r.step.Removal(id) != nil {
		return errDuplicateRow
	}

	if err := r.checkNode(&row.Node); err != nil {
		return err
	}
	if r.step.Trust().HasVoter(id) {
		return fmt.Errorf("node %s is removed, but trust.json lists it as a voter", id)
	}

	if err := r.checkRemovalRequest(row); err != nil {
		return err
	}
	r.step.PutRemoval(row)
	return nil
}

// checkRemovalRequest verifies the signed request that caused a removal.
func (r *restorer) checkRemovalRequest(row *fleet.Removal) error {
	switch {
	case row.ReplacedBy != "":
		return r.checkReplaced(row)
	case row.Operator == "": // the host asked to leave
		return r.checkLeave(row)
	default:
		return r.checkRemovedByOperator(row)
	}
}

// checkRemovedByOperator verifies that an operator asked for a removal.
func (r *restorer) checkRemovedByOperator(row *fleet.Removal) error {
	id := row.Node.ID
	stored, op, err := r.signedBy(entry.KindRemoveNode, string(id))
	if err != nil {
		return err
	}
	req, err := entry.ParseRemoveNode(stored.Request)
	if err != nil {
		return err
	}
	if req.InstanceId != string(id) || op != row.Operator || stored.Stamp != row.At {
		return fmt.Errorf("the removal of node %s does not match its signed request", id)
	}
	return nil
}

// checkLeave verifies a host's signed leave request.
func (r *restorer) checkLeave(row *fleet.Removal) error {
	id := row.Node.ID
	stored := r.step.Request(entry.KindLeave, string(id))
	if stored == nil {
		return fmt.Errorf("node %s has no signed leave request", id)
	}

	l, err := identity.ParseLeave(stored.Request)
	if err != nil {
		return err
	}
	if err := l.Verify(row.Node.Key); err != nil {
		return err
	}
	if err := checkLeaveAge(l, row.Node.Name, r.originalStamp(stored.Stamp)); err != nil {
		return err
	}
	if l.Fleet != r.step.fleet || l.Node != id || stored.Stamp != row.At {
		return fmt.Errorf("the removal of node %s does not match its signed request", id)
	}
	return nil
}

// verifyEnrollment verifies a host's join request and returns its row as of enrollment.
func (r *restorer) verifyEnrollment(id fleet.NodeID) (*fleet.Node, error) {
	stored := r.step.Request(entry.KindEnrol, string(id))
	if stored == nil {
		return nil, fmt.Errorf("node %s has no signed join request", id)
	}
	p, req, err := identity.ParseJoinRequest(stored.Request)
	if err != nil {
		return nil, err
	}

	activation, _, err := r.signedBy(entry.KindCreateActivation, string(p.Activation))
	if err != nil {
		return nil, err
	}
	// The operator's request has the activation's public key, which must verify the join request.
	activationReq, err := entry.ParseCreateActivation(activation.Request)
	if err != nil {
		return nil, err
	}

	if p.Fleet != r.step.fleet || fleet.NodeIDOf(p.Key) != id {
		return nil, fmt.Errorf("the join request of node %s is for another node or fleet", id)
	}
	if err := req.Verify(activationReq.Key()); err != nil {
		return nil, err
	}
	expires, err := activationReq.Expires(r.originalStamp(activation.Stamp))
	if err != nil {
		return nil, err
	}
	if stored.Stamp < activation.Stamp || r.originalStamp(stored.Stamp) >= expires {
		return nil, fmt.Errorf("node %s enrolled when activation %s was not valid", id, p.Activation)
	}

	n := newNode(&p, activationReq.DefaultInstanceName, stored.Stamp)
	n.Replaces = fleet.NodeID(activationReq.Replaces)
	return n, nil
}

// checkRemovalsKept rejects a snapshot that would let a removed host back in.
func (r *restorer) checkRemovalsKept() error {
	for _, known := range r.old.Removals() {
		if r.step.Removal(known.Node.ID) == nil {
			return fmt.Errorf("%s, but the snapshot omits the removal", state.RemovedText(known))
		}
	}
	return nil
}
