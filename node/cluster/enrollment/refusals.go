package enrollment

import (
	"cmp"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// noteRefusal audits a rejected join. The request is unverified, so its fields go only into Detail.
func (s *Server) noteRefusal(address string, h *hello, refused *answer) {
	kind := fleet.Kind(refused.Kind)
	switch kind {
	case fleet.Other, fleet.NoQuorum, fleet.NotLeader, fleet.Unavailable, fleet.Unknown:
		return // not a final rejection; the host will retry
	}
	if refused.Code == fleet.CodeNoNodeName {
		return // part of every join without --node-name: the host now sends its own name
	}
	if s.cfg.Note == nil {
		return
	}

	detail := map[string]string{"Error": cmp.Or(refused.Code, kind.String())}
	if p, _, err := identity.ParseJoinRequest(h.Request); err == nil {
		detail["ClaimedName"] = p.Name
		detail["InstanceId"] = string(fleet.NodeIDOf(p.Key))
		detail["Activation"] = string(p.Activation)
	} else if len(h.Rejoin) > 0 {
		detail["Rejoin"] = "true"
	}

	s.cfg.Note(fleet.Activity{
		Kind:    fleet.AuditDenial,
		Action:  fleet.ActionJoin,
		Outcome: fleet.OutcomeDenied,
		Address: address,
		Detail:  detail,
	})
}
