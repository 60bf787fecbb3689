package raftfsm

import (
	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// addAuditOrigins adds the person and the claimed address to the lines that an entry caused.
func (s *step) addAuditOrigins(body entry.Body) {
	if s.Features() < entry.PersonLevel {
		return
	}

	claimed := ""
	switch e := body.(type) {
	case *entry.Notes: // the voter that observed them has described them
		return
	case *entry.Login:
		claimed = e.Claimed
	case authority:
		claimed = e.Signed().Claimed
	}

	for i := range s.records {
		a := &s.records[i].Activity
		if claimed != "" && a.Address != "" {
			a.SetDetail(fleet.DetailClaimedAddress, claimed)
		}

		// Add only names that the line does not already have.
		person := s.personBehind(a)
		if person == "" || person == a.Operator {
			continue
		}
		a.SetDetail(fleet.DetailPerson, string(person))

		lease := s.ExecutionStarter(a.Detail["Execution"])
		if lease != "" && lease != person && lease != a.Operator {
			a.SetDetail(fleet.DetailLease, string(lease))
		}
	}
}

// personBehind returns the person behind the command or execution that a line is about, or "".
func (s *step) personBehind(a *fleet.Activity) fleet.OperatorName {
	if id := a.Detail["Execution"]; id != "" {
		return s.ExecutionPerson(id)
	}
	if a.Detail["Document"] != "" { // see commandActivity
		if c := s.Command(fleet.CommandID(a.Target)); c != nil {
			return s.CommandPerson(c)
		}
	}
	return ""
}
