package raftfsm

import (
	"fmt"
	"maps"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// recover updates the state after the fleet has lost its quorum, and was rebuilt on one voter from a
// backup or from that voter's log. It clears what refers to the lost voters, and records the event.
func (s *step) recover(r *entry.Recovery) error {
	// Pausing automation requires Level6. The voter raises the level by
	// itself when it starts, but that is too late. Do not use MaxLevel here: it differs between
	// releases, and an entry must have the same effect in all of them.
	s.SetFeatures(max(s.Features(), recoveredLevel), s.stamp)

	// Marks record how much of the old log each voter had.
	for _, m := range s.Marks() {
		s.DeleteMark(m)
	}

	audit := s.Audit()
	var unsent uint64
	if r.LostTrail {
		unsent = s.skipLostAuditLines(audit.Seq)
	}

	// A condition is a named value with the time of its last change. Each recovery has a new epoch,
	// so this one records the time of the recovery. setCondition counts the conditions in audit.
	s.setCondition(&audit, &entry.Note{Condition: state.RestoreCondition, Value: fmt.Sprint(s.Trust().Epoch)})
	if r.Pause {
		// An empty value clears any earlier pause, so that the new one gets the current time.
		s.setCondition(&audit, &entry.Note{Condition: state.AutomationCondition})
		paused := s.setCondition(&audit, &entry.Note{Condition: state.AutomationCondition, Value: state.AutomationPaused})
		if !paused { // the table of conditions is full
			return fleet.Errorf(fleet.TooLarge, "cannot pause automation: the state has %d conditions", audit.Conditions)
		}
	}
	s.PutAudit(audit)

	s.recordRecovery(r, unsent)
	return nil
}

// skipLostAuditLines moves every notification's position in the audit trail to lastSeq, its end,
// because lost lines cannot be delivered. It returns the most lines that any notification skipped.
func (s *step) skipLostAuditLines(lastSeq uint64) (unsent uint64) {
	for _, d := range s.Deliveries() {
		unsent = max(unsent, lastSeq-d.Seq)
		moved := *d
		moved.Seq = lastSeq
		s.PutDelivery(&moved)
	}
	return unsent
}

// recordRecovery writes the audit line for a recovery. unsent is the result of skipLostAuditLines.
func (s *step) recordRecovery(r *entry.Recovery, unsent uint64) {
	a := fleet.Activity{
		Kind:     fleet.AuditChange,
		Action:   fleet.ActionRecover,
		Outcome:  fleet.OutcomeSuccess,
		Operator: fleet.RootOperator,
		Target:   r.Backup,
		Hosts:    AuditHosts(s.View, s.Trust().VoterIDs()...),
		Detail: detail{
			"LastChange":       auditTime(s.LastStamp()),
			"AutomationPaused": fmt.Sprint(s.PausedSince() != 0),
		},
	}
	maps.Copy(a.Detail, r.Detail)
	if r.Backup != "" {
		a.Action = fleet.ActionRestore
	}
	if unsent > 0 {
		a.Detail["LinesSkippedByNotifications"] = fmt.Sprint(unsent)
	}
	s.record(a)
}
