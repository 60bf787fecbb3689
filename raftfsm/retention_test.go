package raftfsm

import (
	"runtime"
	"testing"
	"weak"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// A command must not keep the earlier versions of its rows in memory.
func TestReplacedRowsAreFreed(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level5})
	w.hosts(4)
	c := w.must(w.send(1, nil)).(*fleet.Command)
	var versions []weak.Pointer[fleet.Invocation]
	for i := range uint32(4) {
		w.must(w.results(c, fleet.Invocation{Index: i, State: fleet.Success}))
		versions = append(versions, weak.Make(&w.fsm.Store().Shard(c.ID, 0)[0]))
	}
	runtime.GC()
	for i, rows := range versions {
		if kept, current := rows.Value() != nil, i == 3; kept != current {
			t.Errorf("version %d in memory: %t", i, kept)
		}
	}
	runtime.KeepAlive(w)
}
