package raftfsm

import (
	"bytes"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// A rotation has three steps, each with the next version: the new key spreads, then it is used, and
// then the old key is dropped.
func TestGossipKeyRotation(t *testing.T) {
	w := newWorld(t)
	keys := func() *state.GossipKeys { return w.fsm.Store().GossipKeys() }

	g := keys()
	if g.Version != 1 || len(g.Keys) != 1 {
		t.Fatalf("after genesis: got %+v, want version 1 with one key", g)
	}
	if !bytes.Equal(g.Keys[0].Key, bytes.Repeat([]byte{9}, 32)) || g.Keys[0].Made != start {
		t.Fatalf("after genesis: got %+v, want the genesis key, made at %d", g.Keys[0], start)
	}
	w.refused(w.rotation(entry.GossipKeyUsed, 1), fleet.Conflict)
	w.refused(w.rotation(entry.GossipKeyDropped, 1), fleet.Conflict)

	// Key 2 spreads, while key 1 is still the one in use.
	w.now += second
	first := w.rotate(1, 77)
	w.must(first)
	g = keys()
	wantSame(t, "step 1: version", g.Version, 2)
	wantSame(t, "step 1: spreading", g.Spreading(), true)
	wantSame(t, "step 1: retiring", g.Retiring(), false)
	wantSame(t, "step 1: key in use", g.Keys[0].N, 1)
	wantSame(t, "step 1: newest key", g.Newest().N, 2)
	wantSame(t, "step 1: time of the newest key", g.Newest().Made, w.now)
	wantSame(t, "step 1: index", g.Index, w.index)
	index := w.index

	// A retry succeeds, but a second rotation and a step for the wrong version are rejected.
	if g := w.must(first).(*state.GossipKeys); g.Version != 2 {
		t.Errorf("a retry got %+v, want version 2", g)
	}
	w.refused(w.rotate(2, 78), fleet.Conflict)
	w.refused(w.rotation(entry.GossipKeyUsed, 1), fleet.Conflict)
	w.refused(w.rotation(entry.GossipKeyDropped, 2), fleet.Conflict)

	// Key 2 is used. The index remains that of the entry that made it.
	w.must(w.rotation(entry.GossipKeyUsed, 2))
	g = keys()
	wantSame(t, "step 2: version", g.Version, 3)
	wantSame(t, "step 2: spreading", g.Spreading(), false)
	wantSame(t, "step 2: retiring", g.Retiring(), true)
	wantSame(t, "step 2: key in use", g.Keys[0].N, 2)
	wantSame(t, "step 2: newest key", g.Newest().N, 2)
	wantSame(t, "step 2: index", g.Index, index)

	w.must(w.rotation(entry.GossipKeyDropped, 3))
	if g := keys(); g.Version != 4 || len(g.Keys) != 1 || !bytes.Equal(g.Raw()[0], bytes.Repeat([]byte{77}, 32)) {
		t.Errorf("step 3: got %+v, want version 4 with only the new key", g)
	}

	// The leader can also rotate without an operator's request.
	w.must(&entry.GossipKey{Stamp: w.now, Step: entry.GossipKeyMade, Version: 4, Key: bytes.Repeat([]byte{5}, 32)})
	wantSame(t, "newest key after the leader's own rotation", keys().Newest().N, 3)
}

// A rotation that names an operator needs that operator's valid, permitted and unexpired request.
func TestForgedGossipKeyRequests(t *testing.T) {
	mallory := key('M', 0)
	for name, c := range map[string]struct {
		forge func(w *world) *entry.GossipKey
		kind  fleet.Kind
	}{
		"another key": {func(w *world) *entry.GossipKey {
			e := w.rotate(1, 1)
			e.Proof = identity.SignProof(mallory, w.proof(rotateOperation, e.Request))
			return e
		}, fleet.Unauthenticated},
		"another operation": {func(w *world) *entry.GossipKey {
			e := w.rotate(1, 1)
			e.Proof = identity.SignProof(operatorKey, w.proof("SendCommand", e.Request))
			return e
		}, fleet.Unauthenticated},
		"another request": {func(w *world) *entry.GossipKey {
			e := w.rotate(1, 1)
			e.Request = []byte("{ }")
			return e
		}, fleet.Unauthenticated},
		"a request that says more": {func(w *world) *entry.GossipKey {
			e := w.rotate(1, 1)
			e.Request = []byte(`{"Key":"x"}`)
			e.Proof = identity.SignProof(operatorKey, w.proof(rotateOperation, e.Request))
			return e
		}, fleet.Invalid},
		"an operator without the right": {func(w *world) *entry.GossipKey {
			w.must(w.appoint("bob", 2, "SendCommand"))
			e := w.rotate(1, 1)
			e.Proof = w.signs("bob", key('O', 2), rotateOperation, "", entry.RotateGossipKeyV1{}).Proof
			return e
		}, fleet.Denied},
		"a proof that ended": {func(w *world) *entry.GossipKey {
			e := w.rotate(1, 1)
			w.now += 301 * second
			e.Stamp = w.now
			return e
		}, fleet.Expired},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)

			w.refused(c.forge(w), c.kind)

			if g := w.fsm.Store().GossipKeys(); g.Version != 1 {
				t.Errorf("got the keys %+v, want them unchanged at version 1", g)
			}
		})
	}
}

// A snapshot includes the keys and cannot roll them back.
func TestGossipKeySnapshots(t *testing.T) {
	for steps := range 4 {
		w := newWorld(t)
		if steps > 0 {
			w.must(w.rotate(1, 77))
		}
		if steps > 1 {
			w.must(w.rotation(entry.GossipKeyUsed, 2))
		}
		if steps > 2 {
			w.must(w.rotation(entry.GossipKeyDropped, 3))
		}

		snapshot := snapshotOf(t, w.fsm)
		other := New(fleetID)
		if err := restoreInto(other, snapshot); err != nil {
			t.Fatalf("%d steps: %v", steps, err)
		}
		got, want := other.Store().GossipKeys(), w.fsm.Store().GossipKeys()
		if got.Version != want.Version || len(got.Keys) != len(want.Keys) || got.Newest().N != want.Newest().N {
			t.Errorf("%d steps: %+v, want %+v", steps, got, want)
		}

		if steps == 0 {
			continue
		}
		older := newWorld(t)
		if err := restoreInto(w.fsm, snapshotOf(t, older.fsm)); err == nil {
			t.Errorf("%d steps: a snapshot from before the rotation was accepted", steps)
		}
	}
}
