package raftfsm

import (
	"fmt"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// From Level5 on, a full fleet takes no new host, except as a replacement.
func TestFullFleet(t *testing.T) {
	testcheck.Long(t)
	w := newWorld(t)
	w.hosts(4)
	txn := w.fsm.Store().Write()
	for i := txn.NodeCount(); i < fleet.MaxHosts; i++ {
		txn.PutNode(&fleet.Node{ID: fleet.NodeID(fmt.Sprintf("mi-%017x", i)), Name: "x", Key: fleet.PublicKey{byte(i), byte(i >> 8)}})
	}
	txn.Commit()

	w.must(w.join(1000, 10)) // older voters do not enforce the limit
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level5})
	w.refused(w.join(1000, 11), fleet.Conflict)
	w.must(w.remove(10))
	testcheck.Error(t, w.apply(w.join(1000, 11)).Err, fleet.Conflict, "the fleet is full")

	w.must(w.join(1000, 1)) // already enrolled
	w.must(w.createReplacing(1, 2))
	w.must(w.join(1, 12))

	// Both joins pass the leader's check, but there is room only for the first.
	w.must(w.remove(3))
	first, second := w.join(1000, 11), w.join(1000, 13)
	testcheck.NoError(t, w.fsm.Try(first).Err)
	testcheck.NoError(t, w.fsm.Try(second).Err)
	w.must(first)
	w.refused(second, fleet.Conflict)
	if got := len(w.fsm.Store().Nodes()); got != fleet.MaxHosts {
		t.Errorf("%d hosts, want %d", got, fleet.MaxHosts)
	}
}

func TestNodeCountSurvivesRestore(t *testing.T) {
	w := fullWorld(t)
	restored, err := restore(snapshotOf(t, w.fsm))
	testcheck.NoError(t, err)
	want := len(w.fsm.Store().Nodes())
	if before, after := w.fsm.Store().NodeCount(), restored.Store().NodeCount(); before != want || after != want {
		t.Errorf("counted %d hosts, and %d after a restore; want %d", before, after, want)
	}
}
