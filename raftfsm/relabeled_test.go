package raftfsm

import (
	"testing"

	"fleet/node/lib/testcheck"
)

// An association is marked only by a change that has both labels and a new version of it. The mark
// survives a snapshot, and ends when a newer revision becomes active.
func TestChangeWithLabelsMarksAssociation(t *testing.T) {
	const host = 3
	w := newAssociation(t)
	w.pass(w.beginRollout())
	wantMark := func(when string, want bool) {
		t.Helper()
		if got := w.fsm.Store().Relabeled("s") != nil; got != want {
			t.Errorf("%s: marked is %t, want %t", when, got, want)
		}
	}

	w.must(w.mixedChange(w.label(host, "role=app"), w.value("/unused", "1")))
	wantMark("after labels and an unrelated definition", false)
	w.must(w.mixedChange(w.association("s")))
	wantMark("after a version without labels", false)

	w.must(w.mixedChange(w.unlabel(host, "role"), w.association("s")))
	wantMark("after both", true)

	restored, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
	if restored.Store().Relabeled("s") == nil {
		t.Error("a restored snapshot has no mark, want one")
	}

	w.pass(w.beginRollout())
	wantMark("after the new version has passed", false)
}
