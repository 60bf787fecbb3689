package raftfsm

import (
	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// renameNode renames a node. Names need not be unique.
func renameNode(s *step, e *entry.RenameNode, _ *fleet.Operator) (string, error) {
	req, err := entry.ParseRenameNode(e.Request)
	if err != nil {
		return "", err
	}
	s.request = req
	n, err := s.FindNode(fleet.NodeID(req.InstanceId))
	if err != nil {
		return "", err
	}

	changed := *n
	changed.Name = req.Name
	changed.Index = s.index
	s.PutNode(&changed)
	s.storeRequest(entry.KindRenameNode, req.InstanceId, &e.Authority)
	return req.InstanceId, nil
}

// latestRename returns the name from a node's latest rename request, or false if it was never renamed.
func (r *restorer) latestRename(id fleet.NodeID) (string, bool, error) {
	ev := r.step.Request(entry.KindRenameNode, string(id))
	if ev == nil {
		return "", false, nil
	}
	req, err := entry.ParseRenameNode(ev.Request)
	if err != nil {
		return "", false, err
	}
	return req.Name, req.InstanceId == string(id), nil
}
