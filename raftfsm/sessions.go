package raftfsm

import (
	"slices"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// checkSession holds a session to the host that was meant: the client has the ID
// behind a name from one host of the quorum, which may have shown it another's. The
// client believes only a ticket, which voters sign for what passed here.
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

// mayVisit reports whether an operator may open the session that a request is for.
func mayVisit(op *fleet.Operator, request []byte) bool {
	if !slices.ContainsFunc(op.May, entry.OfSession) {
		return false // most commands: nothing is parsed
	}
	req, err := entry.ParseSendCommand(request)
	if err != nil || req.DocumentName != entry.SessionDocument {
		return false
	}
	if op.Parent != "" && req.Permission().Operation != entry.StartSession {
		return false // other content under that name, which the lease's parent may not be allowed to run
	}
	account := req.RunAs
	if account == "" {
		account = "root"
	}
	_, without := lacks(op, []string{entry.StartSession + ":" + account})
	return !without
}
