package raftfsm

import (
	"bytes"
	"crypto/sha256"
	"testing"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
)

// FuzzApply applies untrusted input to a populated state. A decodable entry must not panic, a
// rejected one must change nothing, and an accepted one must leave a restorable state.
func FuzzApply(f *testing.F) {
	w := fullWorld(f)
	for _, b := range w.log {
		f.Add(b)
	}

	// More seeds: entries that are not in the log yet.
	w.now += second
	for _, body := range []entry.Body{
		w.send(7, nil), w.target("web", nil), w.target("new", nil), w.removeTarget("web"), w.leave(1), w.join(1, 9),
		&entry.Trust{Stamp: w.now, Trust: trustJSON(f, rootKey, 3, 0, 3)},
		w.results(w.command(2), fleet.Invocation{Index: 1, State: fleet.Success}),
		&entry.Mint{Stamp: w.now, Command: w.command(2).ID, Attempt: 1, N: 2, NotBefore: w.now},
		w.cancel(2), w.cancel(2, w.command(2).Targets[1]), w.cancel(1),
		&entry.Expire{Stamp: w.now + 1000*second, Command: w.command(2).ID, Attempt: 1},
	} {
		b, err := entry.Encode(body)
		testcheck.NoError(f, err)
		f.Add(b)
	}

	hash := w.fsm.Hash()
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := entry.Decode(b); err != nil {
			return // Apply panics on undecodable entries by design
		}

		replica := New(fleetID)
		replica.store.Store(w.fsm.Store().Snapshot()) // a cheap copy-on-write clone
		answer := replica.Apply(&raft.Log{Index: w.index + 1, Type: raft.LogCommand, Data: b}).(Answer)

		if answer.Err != nil {
			if replica.Hash() != hash {
				t.Fatalf("a rejected entry (%v) changed the state", answer.Err)
			}
			return
		}
		mustRoundTrip(t, replica)
	})
}

// FuzzRestore restores untrusted snapshots. To get past the checksums, it also substitutes the
// second input for the row that the third selects, and recomputes them.
func FuzzRestore(f *testing.F) {
	b := snapshotOf(f, fullWorld(f).fsm)
	f.Add(b, []byte{0x80}, 0)
	f.Add(b[:len(b)-9], wire.MustMarshal(&clockRow{1}), 3)

	// Each existing row is a seed for its own place.
	row, table := 0, ""
	in := &frameReader{r: bytes.NewReader(b[len(magic)+1:]), sum: sha256.New()}
	for {
		fr, _, err := in.next()
		testcheck.NoError(f, err)
		if fr.Table == tableEnd {
			break
		}
		if !testing.Short() || fr.Table != table { // the first row of each table
			f.Add([]byte(magic), fr.Row, row)
		}
		table = fr.Table
		row++
	}

	f.Fuzz(func(t *testing.T, foreign, inner []byte, place int) {
		if replica, err := restore(foreign); err == nil {
			mustRoundTrip(t, replica)
		} else if fleet.KindOf(err) != fleet.Corrupt {
			t.Fatalf("got %v of kind %s, want Corrupt", err, fleet.KindOf(err))
		}

		n := -1
		forged := rewrite(t, b, func(_ string, row []byte) [][]byte {
			if n++; n == place {
				return [][]byte{inner}
			}
			return [][]byte{row}
		})
		if replica, err := restore(forged); err == nil {
			mustRoundTrip(t, replica)
		}
	})
}

// mustRoundTrip stops the test unless a snapshot of the replica restores to the same state, which it returns.
func mustRoundTrip(t *testing.T, replica *FSM) *FSM {
	t.Helper()
	restored, err := roundTrip(t, replica)
	testcheck.NoError(t, err)
	return restored
}
