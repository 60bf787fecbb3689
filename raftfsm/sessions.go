package raftfsm

import (
	"slices"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// checkSession verifies that a session's host ID has the name that the client asked for. The
// client resolved the name through a single quorum member, which may be compromised. It trusts
// only the ticket, which voters sign after this check.
func (s *step) checkSession(req *entry.SendCommandV1) error {
	if req.DocumentName != entry.SessionDocument {
		return nil
	}
	if req.InstanceName == "" {
		return fleet.Errorf(fleet.Invalid, "a session requires InstanceName, the name of its host")
	}

	node, err := s.FindNode(fleet.NodeID(req.InstanceIds[0]))
	if err != nil {
		return err
	}
	if node.Name != req.InstanceName {
		return fleet.Errorf(fleet.Conflict, "host %s is named %s, not %s", node.ID, node.Name, req.InstanceName).
			WithHint("the host was renamed, or the responding voter is compromised: try another with --connect IP:PORT")
	}
	return nil
}

// mayOpenSession reports whether request is a session that the operator may open.
func mayOpenSession(op *fleet.Operator, request []byte) bool {
	if !slices.ContainsFunc(op.May, entry.IsSessionPermission) {
		return false // fast path: most commands need no parsing
	}

	req, err := entry.ParseSendCommand(request)
	if err != nil || req.DocumentName != entry.SessionDocument {
		return false
	}
	if op.Parent != "" && req.Permission().Operation != entry.StartSession {
		return false // different content under the session document's name, which the lease's parent may not be allowed to run
	}

	account := req.RunAs
	if account == "" {
		account = "root"
	}
	_, without := firstMissingPermission(op, []string{entry.StartSession + ":" + account})
	return !without
}
