package raftfsm

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// marks returns a Marks entry with the given log positions.
func (w *world) marks(all ...fleet.VoterMark) *entry.Marks {
	slices.SortFunc(all, func(a, b fleet.VoterMark) int { return cmp.Compare(a.Node, b.Node) })
	return &entry.Marks{Stamp: w.now, Marks: all}
}

// A mark only increases, by term and then index, and is deleted when its host stops being a voter.
func TestMarks(t *testing.T) {
	w := newWorld(t)
	a, b := nodeID(1), nodeID(2)
	// want checks the term and index of each host's mark, and that marks are sorted by host. "" means no mark.
	want := func(ofA, ofB string) {
		t.Helper()
		var got, want []string
		for _, m := range w.fsm.Store().Marks() {
			got = append(got, fmt.Sprintf("%s %d %d", m.Node, m.Term, m.Index))
		}
		for id, mark := range map[fleet.NodeID]string{a: ofA, b: ofB} {
			if mark != "" {
				want = append(want, fmt.Sprintf("%s %s", id, mark))
			}
		}
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("marks are %q, want %q", got, want)
		}
	}

	w.must(w.marks(fleet.VoterMark{Node: a, Term: 2, Index: 10}, fleet.VoterMark{Node: b}))
	want("2 10", "0 0")

	// A lower index is ignored, unless its term is higher.
	w.must(w.marks(fleet.VoterMark{Node: a, Term: 2, Index: 9}, fleet.VoterMark{Node: b, Term: 2, Index: 7}))
	want("2 10", "2 7")
	w.must(w.marks(fleet.VoterMark{Node: a, Term: 3, Index: 8}, fleet.VoterMark{Node: b}))
	want("3 8", "2 7")

	// A host that the entry omits is no longer a voter.
	w.must(w.marks(fleet.VoterMark{Node: a, Term: 1, Index: 99}))
	want("3 8", "")

	var tooMany []fleet.VoterMark
	for n := range entry.MaxMarks + 1 {
		tooMany = append(tooMany, fleet.VoterMark{Node: nodeID(n)})
	}
	for name, bad := range map[string]*entry.Marks{
		"none":                 w.marks(),
		"a term without index": w.marks(fleet.VoterMark{Node: a, Term: 1}),
		"no node":              w.marks(fleet.VoterMark{Term: 1, Index: 1}),
		"one twice":            w.marks(fleet.VoterMark{Node: a}, fleet.VoterMark{Node: a}),
		"too many voters":      w.marks(tooMany...),
	} {
		if a := w.apply(bad); a.Err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	want("3 8", "")
}

// The feature level only increases, and a voter stops at a level that it does not support.
func TestFeatures(t *testing.T) {
	w := newWorld(t)
	if got := w.fsm.Store().Features(); got != entry.BaseLevel {
		t.Errorf("a new fleet has feature level %d, want %d", got, entry.BaseLevel)
	}

	w.refused(&entry.Features{Stamp: w.now, Level: entry.BaseLevel}, fleet.Invalid)
	w.must(&entry.Features{Stamp: w.now, Level: entry.MaxLevel})
	w.refused(&entry.Features{Stamp: w.now, Level: entry.MaxLevel}, fleet.Conflict)
	if got := w.fsm.Store().Features(); got != entry.MaxLevel {
		t.Errorf("feature level %d, want %d", got, entry.MaxLevel)
	}

	b, err := entry.Encode(&entry.Features{Stamp: w.now, Level: entry.MaxLevel + 1})
	testcheck.NoError(t, err)
	if _, err := entry.Decode(b); err == nil {
		t.Error("the feature level of a later release was decoded, want an error")
	}

	// An older snapshot cannot lower the level.
	old := newWorld(t)
	if err := restoreInto(w.fsm, snapshotOf(t, old.fsm)); err == nil {
		t.Error("a snapshot with a lower feature level was taken")
	}
}

// Replicas have the same hash at a Marks entry regardless of later entries, unless one was
// modified outside the log.
func TestHashAt(t *testing.T) {
	w := newWorld(t)
	w.hosts(3)
	other := New(fleetID)
	feed := func(f *FSM) {
		for i, b := range w.log {
			if index := uint64(i + 1); index > f.Applied() {
				f.Apply(&raft.Log{Index: index, Type: raft.LogCommand, Data: b})
			}
		}
	}

	at, changed := w.fsm.Marked()
	if _, known := w.fsm.HashAt(0); known || at != 0 {
		t.Error("a state has a hash before the first mark")
	}

	// The first mark wakes those who wait for one.
	woken := make(chan uint64)
	go func() {
		<-changed
		at, _ := w.fsm.Marked()
		woken <- at
	}()
	w.must(w.marks(fleet.VoterMark{Node: nodeID(1), Term: 1, Index: 3}))
	if at = <-woken; at != w.fsm.Applied() {
		t.Errorf("a waiter found the mark at entry %d, want %d", at, w.fsm.Applied())
	}

	// Both replicas still know the hash at the mark after a later entry.
	want := w.fsm.Hash()
	w.must(w.rename(1, "later"))
	feed(other)
	for name, f := range map[string]*FSM{"first": w.fsm, "other": other} {
		if got, known := f.HashAt(at); !known || got != want {
			t.Errorf("%s: hash at %d is %s, %v; want %s", name, at, got, known, want)
		}
		if _, known := f.HashAt(at + 1); known {
			t.Errorf("%s has a hash at an entry that is no mark", name)
		}
	}

	// The other replica is modified outside the log, which the next mark reveals.
	txn := other.Store().Write()
	row := *txn.Node(nodeID(2))
	row.Name = "forged"
	txn.PutNode(&row)
	txn.Commit()
	w.must(w.marks(fleet.VoterMark{Node: nodeID(1), Term: 1, Index: 9}))
	feed(other)
	at, _ = w.fsm.Marked()
	mine, _ := w.fsm.HashAt(at)
	if got, known := other.HashAt(at); !known || got == mine {
		t.Errorf("the modified replica has the hash %s (known: %v), want a known one that differs from %s", got, known, mine)
	}

	f, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
	if _, known := f.HashAt(at); known {
		t.Error("a restored replica knows its hash at an entry that it did not apply")
	}
}
