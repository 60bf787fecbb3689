package raftfsm

import (
	"bytes"
	"fmt"
	"runtime"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// seal returns the entry that archives command n, with this replica's digest.
func (w *world) seal(n int) *entry.Seal {
	w.tb.Helper()
	c := w.command(n)
	return &entry.Seal{Stamp: w.now, Command: c.ID, Attempt: c.Attempt, Digest: fleet.Sum(entry.EncodeHistory(c, w.fsm.Store().Invocations(c.ID)))}
}

// end applies a final result for every target of command n.
func (w *world) end(n int) {
	w.tb.Helper()
	c := w.command(n)
	for some := range slices.Chunk(c.Targets, fleet.ShardSize) {
		var rows []fleet.Invocation
		for range some {
			i := uint32(len(rows)) + w.next
			rows = append(rows, fleet.Invocation{
				Index: i, State: fleet.Success, Started: w.now, Ended: w.now + second, Detail: fleet.Sum([]byte(c.Targets[i])), DetailSize: 300,
				Signature: bytes.Repeat([]byte{byte(i)}, 64),
			})
		}
		w.must(w.results(c, rows...))
		w.next += uint32(len(rows))
	}
	w.next = 0
}

// Some time after a command ends, a Seal replaces its rows with the digest of their history.
func TestSeal(t *testing.T) {
	w := newWorld(t)
	w.hosts(3)
	w.must(w.send(1, nil))
	w.refused(w.seal(1), fleet.Conflict) // the command is still open
	w.end(1)
	ended := w.command(1)
	rows := w.fsm.Store().Invocations(ended.ID)

	w.now = ended.Ended + int64(entry.SealedAfter) - 1
	w.refused(w.seal(1), fleet.Conflict) // SealedAfter has not passed
	w.now++

	forged := w.seal(1)
	forged.Digest = fleet.Sum([]byte("what a stolen leader says"))
	w.refused(forged, fleet.Conflict)
	before := snapshotOf(t, w.fsm)

	e := w.seal(1)
	history := entry.EncodeHistory(ended, rows)
	c := w.must(e).(*fleet.Command)
	store := w.fsm.Store()
	if c.History == nil {
		t.Fatal("the sealed command has no history")
	}
	wantSame(t, "digest of the history", c.History.Digest, e.Digest)
	wantSame(t, "size of the history", c.History.Size, uint32(len(history)))
	wantSame(t, "shards", len(store.Shards()), 0)
	wantSame(t, "end of the command", c.Ended, ended.Ended)
	wantSame(t, "targets", len(c.Targets), 3)
	if got := store.Invocations(c.ID); got != nil {
		t.Errorf("got the rows %+v, want none", got)
	}
	if !slices.Equal(c.Counts, ended.Counts) {
		t.Errorf("got the counts %v, want %v", c.Counts, ended.Counts)
	}
	if back, err := entry.ParseHistory(history, c); err != nil || fmt.Sprint(back) != fmt.Sprint(rows) {
		t.Errorf("its history has %+v, %v; want %+v", back, err, rows)
	}

	// A repeated or forged Seal, a late result and a cancel all change nothing.
	sealed := store.Command(c.ID)
	w.must(e)
	w.refused(forged, fleet.Conflict)
	w.must(w.results(c, fleet.Invocation{Index: 1, State: fleet.Failed, Code: 1}))
	w.must(w.cancel(1))
	if store.Command(c.ID) != sealed || len(store.Shards()) != 0 {
		t.Errorf("a sealed command changed to %+v", store.Command(c.ID))
	}

	// The archived command survives a restore, and an older snapshot cannot unarchive it.
	after := snapshotOf(t, w.fsm)
	mustRoundTrip(t, w.fsm)
	if err := restoreInto(w.fsm, before); err == nil {
		t.Error("a snapshot unarchived a command")
	}

	// A replica that still has the rows accepts only the matching digest.
	old, err := restore(before)
	testcheck.NoError(t, err)
	if err := restoreInto(old, after); err != nil {
		t.Errorf("a replica that has the rows rejected their digest: %v", err)
	}

	old, err = restore(before)
	testcheck.NoError(t, err)
	txn := w.fsm.Store().Write()
	changed := *c
	changed.History = &fleet.History{Digest: forged.Digest, Size: 9}
	txn.PutCommand(&changed)
	txn.Commit()
	if err := restoreInto(old, snapshotOf(t, w.fsm)); err == nil {
		t.Error("a replica that has the rows accepted a different history")
	}

	w.now = ended.Ended + int64(entry.KeptFor)
	if got := w.must(&entry.Retire{Stamp: w.now}); got != 1 {
		t.Errorf("%v sealed commands are gone, want 1", got)
	}
}

// BenchmarkSeal measures the bytes per target before and after archiving: on the heap, in a
// snapshot and in the blob.
func BenchmarkSeal(b *testing.B) {
	const targets = 10_000
	w := newWorld(b)
	w.quick = true
	for n := range targets - 1 {
		if n%1000 == 0 {
			w.createActivation(1000+n/1000, 1000)
		}
		w.must(w.join(1000+n/1000, n+1))
	}
	w.log = nil
	empty, none := heap(), len(snapshotOf(b, w.fsm))
	w.must(w.send(1, nil))
	w.end(1)
	w.log = nil
	full, long := heap(), len(snapshotOf(b, w.fsm))
	w.now += int64(entry.SealedAfter) + second
	e := w.seal(1)
	data, err := entry.Encode(e)
	if err != nil {
		b.Fatal(err)
	}
	w.index++
	b.ResetTimer()
	answer := w.fsm.Apply(&raft.Log{Index: w.index, Type: raft.LogCommand, Data: data}).(Answer)
	b.StopTimer()
	if answer.Err != nil {
		b.Fatal(answer.Err)
	}
	sealed, short := heap(), len(snapshotOf(b, w.fsm))
	per := func(n int) float64 { return float64(n) / targets }
	b.ReportMetric(per(full-empty), "heap-B/target-before")
	b.ReportMetric(per(sealed-empty), "heap-B/target-after")
	b.ReportMetric(per(long-none), "snapshot-B/target-before")
	b.ReportMetric(per(short-none), "snapshot-B/target-after")
	b.ReportMetric(per(int(answer.Value.(*fleet.Command).History.Size)), "blob-B/target")
	runtime.KeepAlive(w)
}

func heap() int {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}
