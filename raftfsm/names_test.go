package raftfsm

import (
	"testing"

	"fleet/node/fleet"
)

// An enrolled host can take any name, even one that another host has.
func TestRenameNode(t *testing.T) {
	w := newWorld(t)
	w.hosts(3)

	n := w.must(w.rename(1, "web7")).(*fleet.Node)
	if n.Name != "web7" || n.Index != w.index || n.ID != nodeID(1) {
		t.Errorf("got %+v, want host 1 as web7, changed at entry %d", n, w.index)
	}

	w.must(w.rename(2, "web7")) // names need not be unique
	if all := w.fsm.Store().NodesByName("web7"); len(all) != 2 {
		t.Errorf("%d nodes are called web7; want 2", len(all))
	}
	w.must(w.rename(1, "web8"))
	w.must(w.rename(1, "host2")) // reuse a name from enrollment

	w.refused(w.rename(9, "web9"), fleet.NotFound)
	w.must(w.remove(2))
	w.refused(w.rename(2, "web9"), fleet.NotFound)

	// A repeated join request does not undo a rename.
	w.must(w.rename(1, "web1"))
	if n := w.must(w.join(1000, 1)).(*fleet.Node); n.Name != "web1" {
		t.Errorf("after a repeated join the host is called %s, want web1", n.Name)
	}
	mustRoundTrip(t, w.fsm)
}
