package raftfsm

// The operator and address in an audit line do not always show who acted. An execution, such as a
// runbook's run, can act as its owner although someone else started it, perhaps with a lease: a
// temporary key with its own name. And a request through a gateway or console has that server's
// address. The server reports its own client's, which voters cannot verify: the "claimed" address.

import (
	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// addAuditOrigins adds the person and the claimed address to the lines that an entry caused.
func (s *step) addAuditOrigins(body entry.Body) {
	if s.Features() < auditOriginsLevel {
		return
	}

	claimed := ""
	switch e := body.(type) {
	case *entry.Notes:
		return // these lines come complete from the voter that observed the events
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

		bySigner := s.by != nil && a.Operator == s.by.Name
		if bySigner && s.Features() >= auditIssuerLevel {
			a.NameIssuer(s.by)
		}

		// Add only names that the line does not already have.
		person := s.personBehind(a)
		if person == "" || person == a.Operator {
			continue
		}
		a.SetDetail(fleet.DetailPerson, string(person))

		// If the starter's name is not the person's, they started the execution with a lease.
		starter := s.ExecutionStarter(a.Detail["Execution"])
		if starter != "" && starter != person && starter != a.Operator {
			a.SetDetail(fleet.DetailLease, string(starter))
		}
	}
}

// personBehind returns the person behind the command or execution that a line is about, or "".
func (s *step) personBehind(a *fleet.Activity) fleet.OperatorName {
	if id := a.Detail["Execution"]; id != "" {
		return s.ExecutionPerson(id)
	}

	// Every line about a command names its document, and has the command's ID as its target.
	if a.Detail["Document"] != "" {
		if c := s.Command(fleet.CommandID(a.Target)); c != nil {
			return s.CommandPerson(c)
		}
	}
	return ""
}
