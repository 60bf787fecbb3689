package raftfsm

import (
	"errors"
	"fmt"
	"maps"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// This file implements host replacement. The new host enrolls with an activation that names
// the old one, and a single entry atomically adds the new host and removes the old.
//
// An activation is an operator's signed permission for hosts to join. A replacement also removes a
// host, so the operator must be allowed to do that at two times: when they create the activation
// (checkReplaceable), and when the new host joins (replace).
//
// The two rows then refer to each other: the new host has Replaces, and the old host's removal has
// ReplacedBy. A snapshot may come from a compromised voter, so the functions from checkMayReplace
// onward verify the permissions and these references again when one is restored.

// checkReplacePermission requires the permission to remove hosts. Otherwise the permission to enroll hosts
// would be enough to remove others.
func checkReplacePermission(op *fleet.Operator) error {
	if operation := entry.KindRemoveNode.Operation(); !policy.Of(op).Has(operation) {
		return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException",
			"operator %q may not %s, which is required for an activation that replaces a host", op.Name, operation)
	}
	return nil
}

// checkReplaceable checks that op may replace the given node.
func (s *step) checkReplaceable(op *fleet.Operator, id fleet.NodeID) error {
	if err := checkReplacePermission(op); err != nil {
		return err
	}
	_, err := findRemovableNode(s.View, id)
	return err
}

// replace substitutes an enrolling host for the one that its activation names.
func (s *step) replace(a *fleet.Activation, creator *activationCreator, n *fleet.Node) error {
	old, err := findReplacedHost(s.View, a, creator, s.stamp)
	if err != nil {
		return errActivationStopped(a, err)
	}

	n.Name = replacementName(old.Name, n.Name)
	n.Labels = maps.Clone(old.Labels)
	n.Replaces = old.ID
	s.remove(&fleet.Removal{Node: *old, At: s.stamp, Operator: a.Operator, ReplacedBy: n.ID, Index: s.index})
	return nil
}

// findReplacedHost returns the host that an activation replaces. It repeats all checks, because
// the host or the operator may have been removed since the activation was created.
func findReplacedHost(v state.View, a *fleet.Activation, creator *activationCreator, now int64) (*fleet.Node, error) {
	if r := v.Removal(a.Replaces); r != nil {
		return nil, fleet.Errorf(fleet.Conflict, "it replaces a host that is no longer in the fleet: %s", state.RemovedText(r))
	}
	old, err := findRemovableNode(v, a.Replaces)
	if err != nil {
		return nil, err
	}

	if err := creator.checkHasAccess(now); err != nil {
		return nil, err
	}
	return old, checkReplacePermission(creator.current)
}

// replacementName returns the name of a replacement host: the old host's name, unless that is a node
// ID, the default for an unnamed host, which no other host may use.
func replacementName(old, own string) string {
	if _, err := fleet.ParseNodeID(old); err == nil {
		return own
	}
	return old
}

// checkMayReplace verifies that the signer of a replacing activation had the permission to
// remove hosts.
func checkMayReplace(row *state.Request, op *fleet.Operator) error {
	if row.Kind != entry.KindCreateActivation {
		return nil
	}
	req, err := entry.ParseCreateActivation(row.Request)
	if err != nil {
		return err
	}
	if req.Replaces == "" {
		return nil
	}
	return checkReplacePermission(op)
}

// checkReplaced verifies that a removed host's replacement used a matching activation, whose
// creator was still authorized at the time.
func (r *restorer) checkReplaced(row *fleet.Removal) error {
	replacement, err := r.verifyEnrollment(row.ReplacedBy)
	if err != nil {
		return err
	}
	activation, creatorName, err := r.signedBy(entry.KindCreateActivation, string(replacement.Activation))
	if err != nil {
		return err
	}

	// One log entry made both changes, and attributed the removal to the activation's creator.
	if replacement.Replaces != row.Node.ID || replacement.Enrolled != row.At || creatorName != row.Operator {
		return fmt.Errorf("the enrollment of node %s does not match its recorded replacement of node %s", row.ReplacedBy, row.Node.ID)
	}

	proof, err := identity.ParseProof(activation.Proof)
	if err != nil {
		return err
	}
	creator, err := r.step.PrincipalAt(creatorName, proof.Key, row.At)
	if err != nil {
		return err
	}
	if err := checkReplacePermission(creator); err != nil {
		return err
	}

	// The check above relies on the time of the join, which a forged snapshot could move back to
	// before the creator was revoked.
	joinRequest := r.step.Request(entry.KindEnrol, string(row.ReplacedBy))
	return r.rejectBackdated(joinRequest)
}

// checkReplacements verifies that replacement hosts and the hosts that they replaced refer to
// each other.
func (r *restorer) checkReplacements() error {
	s := r.step
	for _, n := range s.Nodes() {
		if err := r.checkPredecessorRemoved(n); err != nil {
			return err
		}
	}

	// A replacement may since have been removed itself, so a removal can be on either side.
	for _, removal := range s.Removals() {
		if err := r.checkPredecessorRemoved(&removal.Node); err != nil {
			return err
		}
		successor := removal.ReplacedBy
		if successor != "" && s.Node(successor) == nil && s.Removal(successor) == nil {
			return fmt.Errorf("node %s was replaced by unknown node %s", removal.Node.ID, successor)
		}
	}
	return nil
}

// checkPredecessorRemoved verifies that the host that n replaced, if any, has a removal that names n.
func (r *restorer) checkPredecessorRemoved(n *fleet.Node) error {
	if n.Replaces == "" {
		return nil
	}
	if old := r.step.Removal(n.Replaces); old == nil || old.ReplacedBy != n.ID {
		return fmt.Errorf("node %s replaces node %s, which has no matching removal", n.ID, n.Replaces)
	}
	return nil
}

// expectedName returns a host's latest name, given its row at enrollment. In order of
// precedence, that is the name from a rename request, from the host that it replaced, or from
// enrollment.
//
// It follows a chain of replacements recursively, through initialName. r.names caches the results,
// and holds nil for a host whose lookup is in progress, which exposes a cycle in a forged snapshot.
func (r *restorer) expectedName(n *fleet.Node) (string, error) {
	if name, ok := r.names[n.ID]; ok {
		if name == nil {
			return "", errors.New("host replacements form a cycle")
		}
		return *name, nil
	}

	r.names[n.ID] = nil // in progress
	name, renamed, err := r.latestRename(n.ID)
	if err != nil {
		return "", err
	}
	if !renamed {
		name, err = r.initialName(n)
		if err != nil {
			return "", err
		}
	}

	r.names[n.ID] = &name
	return name, nil
}

// initialName returns the name that a host got when it enrolled.
func (r *restorer) initialName(n *fleet.Node) (string, error) {
	if n.Replaces == "" {
		return n.Name, nil
	}

	// The fleet's first host has no join request to verify. Its row is in the genesis record.
	old := &r.genesis.Node
	if n.Replaces != old.ID {
		var err error
		if old, err = r.verifyEnrollment(n.Replaces); err != nil {
			return "", err
		}
	}

	oldName, err := r.expectedName(old)
	if err != nil {
		return "", err
	}
	return replacementName(oldName, n.Name), nil
}
