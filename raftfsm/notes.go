package raftfsm

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// lateNote is the delay beyond which an audit line also records when its activity was observed.
const lateNote = int64(2 * time.Second)

var errNoAudit = fleet.Errorf(fleet.Unavailable, "not all voters support the audit trail and notifications yet").WithHint("upgrade them: fleet upgrade --help")

// notes records a voter's observations in the audit trail, skipping duplicates.
func notes(s *step, e *entry.Notes) (any, error) {
	s.setTime(e.Stamp)
	if s.Features() < entry.AuditLevel {
		return nil, errNoAudit
	}
	if _, err := s.FindNode(e.Voter); err != nil {
		return nil, err
	}
	head, fresh := s.Audit(), e.Notes
	last := state.LastNote{Voter: e.Voter}
	head.Noted = slices.DeleteFunc(slices.Clone(head.Noted), func(n state.LastNote) bool {
		if n.Voter == e.Voter {
			last = n
		}
		return n.Voter == e.Voter || s.Node(n.Voter) == nil
	})
	if last.At != 0 {
		fresh = fresh[slices.IndexFunc(fresh, func(n entry.Note) bool { return n.Condition == "" && n.At == last.At })+1:]
	}
	for i := range fresh {
		n := &fresh[i]
		if n.Condition == "" {
			last.At = cmp.Or(n.At, last.At)
		}
		if n.Condition != "" && !s.setCondition(&head, n) || n.Action == "" {
			continue
		}
		r := fleet.AuditRecord{Activity: n.Activity, Voter: e.Voter}
		if n.At < s.stamp-lateNote {
			r.Observed = auditTime(n.At)
		}
		s.records = append(s.records, r)
	}
	if last.At != 0 {
		head.Noted = append(head.Noted, last)
		slices.SortFunc(head.Noted, func(a, b state.LastNote) int { return cmp.Compare(a.Voter, b.Voter) })
	}
	s.PutAudit(head)
	return nil, nil
}

// setCondition reports whether the note changed its condition.
func (s *step) setCondition(head *state.Audit, n *entry.Note) bool {
	old := s.Condition(n.Condition)
	switch {
	case old == nil && (n.Value == "" || head.Conditions >= entry.MaxConditions), old != nil && old.Value == n.Value:
		return false
	case n.Value == "":
		s.DeleteCondition(old)
		head.Conditions--
		return true
	case old == nil:
		head.Conditions++
	}
	s.PutCondition(&state.Condition{Key: n.Condition, Value: n.Value, Since: s.stamp})
	return true
}

// trackDelivery starts a new notification at the end of the trail. An edit keeps its
// position, so that correcting a sink delivers what was waiting.
func (s *step) trackDelivery(d *fleet.Definition) {
	if d.Type != fleet.NotificationType || s.Features() < entry.AuditLevel {
		return
	}
	switch old, removed := s.Delivery(d.Name), d.Newest().Removed; {
	case old == nil && !removed:
		s.PutDelivery(&fleet.Delivery{Name: d.Name, Created: s.index, Seq: s.Audit().Seq})
	case old != nil && removed:
		s.DeleteDelivery(old)
	}
}

func delivered(s *step, e *entry.Delivered) (any, error) {
	s.setTime(e.Stamp)
	d := &e.Delivery
	switch old := s.Delivery(d.Name); {
	case old == nil || old.Created != d.Created:
		return nil, fleet.Errorf(fleet.NotFound, "notification %.140q was removed", d.Name)
	case d.Seq < old.Seq || d.Seq > s.Audit().Seq:
		return nil, fleet.Errorf(fleet.Conflict, "notification %s is at line %d and cannot move to line %d", d.Name, old.Seq, d.Seq)
	}
	s.PutDelivery(d)
	return nil, nil
}

func (s *step) checkNotify(req *entry.SendCommandV1, request []byte) error {
	// Older voters reject the field even if it is null.
	if s.Features() < entry.AuditLevel && (req.Notify != nil || bytes.Contains(request, []byte("null")) && entry.NeedsRoleLevel(request)) {
		return errNoAudit
	}
	if s.Features() < entry.DestinationLevel && entry.NeedsDestinationLevel(request) {
		return entry.ErrPatchLevel
	}
	for _, name := range req.Notify {
		if s.Delivery(name) == nil {
			return fleet.Errorf(fleet.NotFound, "notification %s not found", name).WithHint("list them with: fleet notify ls")
		}
	}
	return nil
}

func (r *restorer) loadCondition(row *state.Condition) error {
	head := r.step.Audit()
	switch {
	case r.step.Condition(row.Key) != nil:
		return errDuplicateRow
	case head.Seq == 0 || head.Conditions == entry.MaxConditions || len(row.Key) > entry.MaxConditionKey || len(row.Value) > entry.MaxConditionValue:
		return errors.New("the snapshot's conditions exceed the count or size limits")
	}
	head.Conditions++
	r.step.PutAudit(head)
	r.step.PutCondition(row)
	return nil
}

func (r *restorer) loadDelivery(row *fleet.Delivery) error {
	switch head := r.step.Audit(); {
	case r.step.Delivery(row.Name) != nil:
		return errDuplicateRow
	case head.Seq == 0 || row.Seq > head.Seq:
		return errors.New("the delivery position is past the end of the audit trail")
	}
	r.step.PutDelivery(row)
	return entry.CheckDelivery(row)
}
