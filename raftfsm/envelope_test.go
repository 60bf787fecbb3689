package raftfsm

// The envelopes that releases wrote are among the samples of scripts/upgrade. These tests cover
// what those are too small for.

import (
	"encoding/binary"
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/state"
)

// envelopeOf returns a state machine that has restored an envelope with these pieces of a snapshot.
func envelopeOf(tb testing.TB, pieces ...[]byte) *FSM {
	f := newWorld(tb).fsm
	txn := f.Store().Write()
	txn.PutSecretKey(&state.SecretKey{N: 1, Signed: envelopeKey(txn.Fleet())})
	for n, piece := range pieces {
		head := binary.BigEndian.AppendUint32([]byte(chunkMagic), uint32(n))
		txn.PutContent(append(head, piece...))
	}
	txn.Commit()
	return f
}

func TestUnwrapJoinsChunks(t *testing.T) {
	t.Parallel()
	want := fullWorld(t).fsm
	pieces := slices.Collect(slices.Chunk(snapshotOf(t, want), 1000))

	got, err := envelopeOf(t, pieces...).Unwrap()
	testcheck.NoError(t, err)
	if got.Hash() != want.Hash() || got.Applied() != want.Applied() {
		t.Errorf("got the state %s at index %d, want %s at %d", got.Hash(), got.Applied(), want.Hash(), want.Applied())
	}

	_, err = envelopeOf(t, slices.Delete(pieces, 2, 3)...).Unwrap()
	testcheck.Error(t, err, fleet.Corrupt, "restore snapshot")
}

func FuzzUnwrap(f *testing.F) {
	f.Add([]byte{})
	f.Add(snapshotOf(f, fullWorld(f).fsm))
	f.Fuzz(func(t *testing.T, piece []byte) {
		if complete, err := envelopeOf(t, piece).Unwrap(); err == nil {
			mustRoundTrip(t, complete)
		} else if fleet.KindOf(err) != fleet.Corrupt {
			t.Errorf("got %v of kind %s, want Corrupt", err, fleet.KindOf(err))
		}
	})
}
