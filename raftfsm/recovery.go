package raftfsm

import (
	"fmt"
	"maps"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// recover starts a new epoch and clears the state that refers to the lost voters.
func (s *step) recover(r *entry.Recovery) error {
	// Raise the level now. The remaining voter would do so on startup, too late to pause automation.
	// It raises the level further by itself: MaxLevel here would make Apply differ between releases.
	s.SetFeatures(max(s.Features(), entry.RecoveryLevel), s.stamp)
	for _, m := range s.Marks() {
		s.DeleteMark(m)
	}

	// Lost audit lines cannot be delivered, so notifications skip to the end of the trail.
	head := s.Audit()
	var unsent uint64
	if r.LostTrail {
		for _, d := range s.Deliveries() {
			unsent = max(unsent, head.Seq-d.Seq)
			moved := *d
			moved.Seq = head.Seq
			s.PutDelivery(&moved)
		}
	}

	s.setCondition(&head, &entry.Note{Condition: state.RestoreCondition, Value: fmt.Sprint(s.Trust().Epoch)})
	if r.Pause {
		// Clear any earlier pause, so that the new one gets the current time.
		s.setCondition(&head, &entry.Note{Condition: state.AutomationCondition})
		paused := s.setCondition(&head, &entry.Note{Condition: state.AutomationCondition, Value: state.AutomationPaused})
		if !paused {
			return fleet.Errorf(fleet.TooLarge, "cannot pause automation: the state has %d conditions", head.Conditions)
		}
	}
	s.PutAudit(head)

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
	return nil
}
