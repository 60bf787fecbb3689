package raftfsm

// The audit trail is a sequence of numbered lines. The state holds only its head (state.Audit), whose
// Seq is the number of the last line. This file applies two kinds of log entries that concern it.
//
// A Notes entry adds what one voter has observed. The same note can arrive more than once, and each
// of the two kinds of notes is deduplicated in its own way:
//
//   - An event has a time, At, that is unique for its voter. The voter resends its notes until they
//     are confirmed, so the head remembers the time of each voter's last recorded event.
//   - A condition is an ongoing state with a key and a value, such as a host being offline. The
//     value is stored, and a note is recorded only if it changes that value.
//
// A Delivered entry updates the progress of a notification, which forwards audit lines to a
// destination such as syslog. Its fleet.Delivery row has the number of the last line that it handled.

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

var errNoAudit = fleet.Errorf(fleet.Unavailable, "not all voters support the audit trail and notifications yet").
	WithHint("upgrade them: fleet upgrade --help")

// applyNotes records a voter's observations in the audit trail, skipping duplicates.
func applyNotes(s *step, e *entry.Notes) (any, error) {
	s.setTime(e.Stamp)
	if s.Features() < entry.Level5 {
		return nil, errNoAudit
	}
	if _, err := s.FindNode(e.Voter); err != nil {
		return nil, err
	}

	head := s.Audit()
	last := lastNoteOf(head.Noted, e.Voter)
	fresh := notesAfter(e.Notes, last.At)
	for i := range fresh {
		n := &fresh[i]
		if n.Condition != "" {
			if changed := s.setCondition(&head, n); changed {
				s.recordNote(e.Voter, n)
			}
			continue
		}

		if n.At != 0 { // a note without a time cannot be recognized when it is resent
			last.At = n.At
		}
		s.recordNote(e.Voter, n)
	}

	head.Noted = s.withLastNote(head.Noted, last)
	s.PutAudit(head)
	return nil, nil
}

// recordNote adds the audit line for a note, unless the note has no activity.
func (s *step) recordNote(voter fleet.NodeID, n *entry.Note) {
	if n.Action == "" {
		return
	}

	r := fleet.AuditRecord{Activity: n.Activity, Voter: voter}
	if n.At < s.stamp-lateNote {
		r.Observed = auditTime(n.At)
	}
	s.records = append(s.records, r)
}

// lastNoteOf returns a voter's last recorded note. Its time is 0 if there is none.
func lastNoteOf(noted []state.LastNote, voter fleet.NodeID) state.LastNote {
	for _, n := range slices.Backward(noted) {
		if n.Voter == voter {
			return n
		}
	}
	return state.LastNote{Voter: voter}
}

// withLastNote returns a copy of noted in which last replaces the entry of its voter. It also drops
// the entries of removed hosts.
func (s *step) withLastNote(noted []state.LastNote, last state.LastNote) []state.LastNote {
	noted = slices.DeleteFunc(slices.Clone(noted), func(n state.LastNote) bool {
		return n.Voter == last.Voter || s.Node(n.Voter) == nil
	})
	if last.At != 0 {
		noted = append(noted, last)
		slices.SortFunc(noted, func(a, b state.LastNote) int { return cmp.Compare(a.Voter, b.Voter) })
	}
	return noted
}

// notesAfter drops the notes that a voter has resent. at is the time of its last recorded event, or 0.
// If that event is in the list, only the notes after it are new. Otherwise all of them are.
func notesAfter(all []entry.Note, at int64) []entry.Note {
	if at == 0 {
		return all
	}
	for i, n := range all {
		if n.Condition == "" && n.At == at {
			return all[i+1:]
		}
	}
	return all
}

// setCondition stores a note's condition, or deletes it if the value is empty, and reports whether
// that changed anything. A new condition is ignored if the table is full. setCondition updates the
// number of conditions in head, which the caller must store.
func (s *step) setCondition(head *state.Audit, n *entry.Note) bool {
	old := s.Condition(n.Condition)
	if old != nil && old.Value == n.Value {
		return false
	}

	if n.Value == "" {
		if old == nil {
			return false
		}
		s.DeleteCondition(old)
		head.Conditions--
		return true
	}

	if old == nil {
		if head.Conditions >= entry.MaxConditions {
			return false
		}
		head.Conditions++
	}
	s.PutCondition(&state.Condition{Key: n.Condition, Value: n.Value, Since: s.stamp})
	return true
}

// trackDelivery creates or deletes the Delivery row of a notification whose definition has changed.
// A new notification starts at the end of the trail. An edited one keeps its position, so that
// correcting its destination delivers the lines that were waiting.
func (s *step) trackDelivery(d *fleet.Definition) {
	if d.Type != fleet.NotificationType || s.Features() < deliveriesLevel {
		return
	}

	old := s.Delivery(d.Name)
	removed := d.Newest().Removed
	switch {
	case old == nil && !removed:
		s.PutDelivery(&fleet.Delivery{Name: d.Name, Created: s.index, Seq: s.Audit().Seq})
	case old != nil && removed:
		s.DeleteDelivery(old)
	}
}

// applyDelivered advances a notification's position in the audit trail.
func applyDelivered(s *step, e *entry.Delivered) (any, error) {
	s.setTime(e.Stamp)
	d := &e.Delivery
	switch old := s.Delivery(d.Name); {
	case old == nil || old.Created != d.Created: // a later notification can have the same name
		return nil, fleet.Errorf(fleet.NotFound, "notification %.140q was removed", d.Name)
	case d.Seq < old.Seq || d.Seq > s.Audit().Seq:
		return nil, fleet.Errorf(fleet.Conflict, "notification %s is at line %d and cannot move to line %d", d.Name, old.Seq, d.Seq)
	}
	s.PutDelivery(d)
	return nil, nil
}

// checkNotify checks that a command's notifications exist, and that all voters support them. req is
// the parsed form of the JSON in request.
func (s *step) checkNotify(req *entry.SendCommandV1, request []byte) error {
	if s.Features() < entry.Level5 {
		// All voters must reach the same decision, and older ones reject even "Notify": null as an unknown
		// field. req cannot show that case, so look at the JSON.
		sentAsNull := bytes.Contains(request, []byte("null")) && entry.NamesRoleFields(request)
		if req.Notify != nil || sentAsNull {
			return errNoAudit
		}
	}
	if s.Features() < entry.Level6 && entry.NamesDestinations(request) {
		return entry.ErrNeedsLevel6 // both levels require the same release
	}

	for _, name := range req.Notify {
		if s.Delivery(name) == nil {
			return fleet.Errorf(fleet.NotFound, "notification %s not found", name).WithHint("list them with: fleet notify ls")
		}
	}
	return nil
}

// loadCondition loads a condition from a snapshot, and counts it in the head. A snapshot of an empty
// trail, whose Seq is 0, has neither conditions nor deliveries; see emitAuditRows.
func (r *restorer) loadCondition(row *state.Condition) error {
	if r.step.Condition(row.Key) != nil {
		return errDuplicateRow
	}

	head := r.step.Audit()
	tooLong := len(row.Key) > entry.MaxConditionKey || len(row.Value) > entry.MaxConditionValue
	if head.Seq == 0 || head.Conditions == entry.MaxConditions || tooLong {
		return errors.New("the snapshot's conditions exceed the count or size limits")
	}

	head.Conditions++
	r.step.PutAudit(head)
	r.step.PutCondition(row)
	return nil
}

// loadDelivery loads a notification's progress from a snapshot.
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
