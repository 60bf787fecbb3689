package raftfsm

import (
	"bytes"
	"fmt"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func (w *world) notes(voter int, notes ...entry.Note) *entry.Notes {
	return &entry.Notes{Stamp: w.now, Voter: nodeID(voter), Notes: notes}
}

func denial(at int64) entry.Note {
	return entry.Note{At: at, Activity: fleet.Activity{
		Kind: fleet.AuditDenial, Action: "SendCommand", Outcome: fleet.OutcomeDenied, Operator: "eve",
	}}
}

func condition(key, value string) entry.Note {
	return entry.Note{Condition: key, Value: value, Activity: fleet.Activity{
		Kind: fleet.AuditEvent, Action: fleet.ActionWarning, Target: key + "=" + value,
	}}
}

func (w *world) notification(name string) *entry.Define {
	return w.defineAs(fleet.NotificationType, name, fmt.Appendf(nil, `{"Description":"%d"}`, w.nonce), nil)
}

func (w *world) delivered(name string, seq uint64) *entry.Delivered {
	d := *w.fsm.Store().Delivery(name)
	d.Seq, d.Sent = seq, d.Sent+1
	return &entry.Delivered{Stamp: w.now, Delivery: d}
}

func (w *world) wantLines(what string, want uint64, body entry.Body) {
	w.tb.Helper()
	before := w.fsm.Store().Audit().Seq
	w.must(body)
	if got := w.fsm.Store().Audit().Seq - before; got != want {
		w.tb.Errorf("%s: %d lines, want %d", what, got, want)
	}
}

func TestRepeatedNotesAreSkipped(t *testing.T) {
	w, _ := auditedWorld(t)
	w.wantLines("new notes", 2, w.notes(0, denial(10), denial(11)))
	w.wantLines("a repeated batch", 0, w.notes(0, denial(10), denial(11)))
	w.wantLines("another voter", 2, w.notes(1, denial(10), denial(11)))
	timed := condition("a", "1")
	timed.At = 99
	w.wantLines("a condition in between", 1, w.notes(0, timed))
	w.wantLines("a longer batch", 1, w.notes(0, denial(10), denial(11), denial(12)))
	w.wantLines("a clock that was set back", 1, w.notes(0, denial(5)))

	restored, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
	w.fsm = restored
	w.wantLines("after a restore", 0, w.notes(0, denial(5)))
	w.refused(w.notes(99, denial(1)), fleet.NotFound)
}

func TestConditionsWriteOneLinePerTransition(t *testing.T) {
	w, _ := auditedWorld(t)
	w.wantLines("end of an unknown condition", 0, w.notes(0, condition("a/1", "")))
	w.wantLines("start", 2, w.notes(0, condition("a/1", "x"), condition("a/1", "x"), condition("b/1", "x")))
	w.wantLines("the next leader", 0, w.notes(1, condition("a/1", "x")))
	w.wantLines("change", 1, w.notes(1, condition("a/1", "y")))
	w.wantLines("without an action", 0, w.notes(1, entry.Note{Condition: "a/2", Value: "x"}))
	w.wantLines("end", 1, w.notes(0, condition("a/1", ""), condition("a/1", "")))

	restored, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
	for _, s := range []*state.Store{w.fsm.Store(), restored.Store()} {
		if got := s.Conditions("a/"); len(got) != 1 || got[0].Key != "a/2" || s.Audit().Conditions != 2 {
			t.Errorf("got %v below a/, of %d conditions; want only a/2, of 2", got, s.Audit().Conditions)
		}
	}
	w.tamper(func(s *step) {
		head := s.Audit()
		head.Conditions = entry.MaxConditions
		s.PutAudit(head)
	})
	w.wantLines("over the limit", 0, w.notes(0, condition("c", "x")))
	w.wantLines("a change at the limit", 1, w.notes(0, condition("b/1", "y")))
}

// A notification's position in the audit trail starts at its creation, survives edits and only moves forward.
func TestDeliveryFollowsItsNotification(t *testing.T) {
	w, _ := auditedWorld(t)
	w.now += second
	notify := func(r *entry.SendCommandV1) { r.Notify = []string{"ops"} }
	w.refused(w.send(1, notify), fleet.NotFound)

	first := w.fsm.Store().Audit().Seq
	w.must(w.notification("ops"))
	w.must(w.send(1, notify))
	w.must(w.notification("ops"))
	if got := w.fsm.Store().Delivery("ops").Seq; got != first {
		t.Errorf("after an edit the position is %d, want %d", got, first)
	}

	head := w.fsm.Store().Audit().Seq
	w.refused(w.delivered("ops", head+1), fleet.Conflict)
	w.wantLines("progress", 0, w.delivered("ops", head))
	w.refused(w.delivered("ops", head-1), fleet.Conflict)

	// Progress of a removed notification does not count for a new one of the same name.
	late := w.delivered("ops", head)
	w.must(w.defineAs(fleet.NotificationType, "ops", nil, nil))
	w.refused(late, fleet.NotFound)
	w.must(w.notification("ops"))
	w.refused(late, fleet.NotFound)

	w.tamper(func(s *step) { s.DeleteDelivery(s.Delivery("ops")) })
	_, err := restore(snapshotOf(t, w.fsm))
	testcheck.Error(t, err, fleet.Corrupt, "ops has no delivery")
}

func TestNoAuditBelowItsLevel(t *testing.T) {
	w := levelFourWorld(t)
	w.refused(w.notes(0, denial(1)), fleet.Unavailable)
	for _, field := range []string{`"Notify":["ops"]`, `"Notify":[]`, `"Notify":null`, `"notify":null`, `"\u004eotify":null`} {
		e := w.send(20, nil)
		e.Request = bytes.Replace(e.Request, []byte("{"), []byte("{"+field+","), 1)
		e.Proof = identity.SignProof(operatorKey, w.proof("SendCommand", e.Request))
		if w.apply(e).Err == nil {
			t.Errorf("a request with %s was accepted", field)
		}
	}
	w.must(w.notification("early")) // to these voters, it is a definition like any other
	if s := w.fsm.Store(); s.Audit().Seq != 0 || len(s.Deliveries()) != 0 {
		t.Errorf("level 4 has %d lines and %d deliveries", s.Audit().Seq, len(s.Deliveries()))
	}
	w.level()
	_, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
}

func TestSnapshotCannotShortenTheTrail(t *testing.T) {
	w, _ := auditedWorld(t)
	short := snapshotOf(t, w.fsm)
	w.must(w.notes(0, denial(1)))
	testcheck.Error(t, restoreInto(w.fsm, short), fleet.Corrupt, "audit trail does not continue")
}
