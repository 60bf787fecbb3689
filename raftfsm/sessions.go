package raftfsm

// A client opens a session by sending a command with the document entry.SessionDocument to exactly
// one host. The request is therefore a SendCommandV1, although sessions have their own permission.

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

	// The sender chooses the document's name, so other content could be sent under it. Permission also
	// checks the digest. A lease, which is temporary access that its Parent has issued, must not gain
	// a command in this way that the issuer may not be allowed to run.
	isLease := op.Parent != ""
	if isLease && req.Permission().Operation != entry.StartSession {
		return false
	}

	account := req.RunAs
	if account == "" {
		account = "root"
	}
	_, missing := firstMissingPermission(op, []string{entry.StartSession + ":" + account})
	return !missing
}
