package quorum

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// fullDisk is a snapshot store that cannot create snapshots.
type fullDisk struct{ raft.SnapshotStore }

func (fullDisk) Create(raft.SnapshotVersion, uint64, uint64, raft.Configuration, uint64, raft.Transport) (raft.SnapshotSink, error) {
	return nil, syscall.ENOSPC
}

// A failed recovery must leave the store unchanged, so that the host can rejoin its old
// quorum. A leftover entry could share its term and index with a different entry on other
// voters, and the states would diverge permanently.
func TestRecoveryIsAllOrNothing(t *testing.T) {
	dir, want := madeStore(t, 20)
	recovery := func() *Recovery {
		t.Helper()
		r, err := OpenRecovery(dir, nodeID(1))
		testcheck.NoError(t, err)
		return r
	}
	added := &entry.Address{Stamp: 1, Request: []byte("recovered=yes")}

	// The first attempt fails on a full disk.
	r := recovery()
	before := r.Index
	r.snaps = fullDisk{r.snaps}
	if err := r.Run(newRegisters(), added, time.Now()); err == nil || !strings.Contains(err.Error(), syscall.ENOSPC.Error()) {
		t.Fatalf("recovery on a full disk: got %v, want %v", err, syscall.ENOSPC)
	}
	testcheck.NoError(t, r.Close())

	r = recovery()
	if r.Index != before {
		t.Errorf("after a failed recovery the store ends at entry %d, want %d as before", r.Index, before)
	}

	// The second attempt adds exactly one entry.
	fsm := newRegisters()
	testcheck.NoError(t, r.Run(fsm, added, time.Now()))
	testcheck.NoError(t, r.Close())
	if fsm.get("recovered") != "yes" || fsm.Applied() != before+1 {
		t.Errorf("recovered %q up to entry %d, want yes up to %d", fsm.get("recovered"), fsm.Applied(), before+1)
	}

	// The host then starts with the added entry and all its earlier state.
	q, fsm, err := openDir(t, dir, nodeID(1))
	testcheck.NoError(t, err)
	defer closeQuorum(t, q)
	waitReady(t, q)
	if fsm.get("recovered") != "yes" {
		t.Error("the entry is not in the state")
	}
	rest := fsm.all()
	delete(rest, "recovered")
	if got := fmt.Sprint(rest); got != want {
		t.Errorf("after the recovery %s, want %s", got, want)
	}
}
