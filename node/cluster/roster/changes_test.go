package roster

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

func TestChanges(t *testing.T) {
	row := func(i int, index uint64) *fleet.Node {
		key := fleet.PublicKey(fleet.Sum(fmt.Append(nil, i)))
		return &fleet.Node{ID: fleet.NodeIDOf(key), Key: key, Name: fmt.Sprint("web", i, "-", index), Index: index}
	}
	synctest.Test(t, func(t *testing.T) {
		store, changes, view := state.New(), new(Changes), NewView(time.Now)
		expect := func(voter fleet.NodeID, rows int) {
			t.Helper()
			var resp rpc.HeartbeatResponse
			changes.Answer(store, &rpc.HeartbeatRequest{ViewIndex: view.At(voter, []fleet.NodeID{"a", "b", "c"})}, &resp)
			packed := resp.PackedView != nil
			testcheck.NoError(t, resp.Unpack())
			if view.Merge(voter, &resp); len(resp.View) != rows || packed != (rows > maxPlain) {
				t.Fatalf("%d rows from %s (packed: %t), want %d", len(resp.View), voter, packed, rows)
			}
		}
		txn := store.Write()
		for i := range 1500 {
			txn.PutNode(row(i, uint64(1+i/3))) // three rows in each entry
		}
		txn.Commit()
		for _, voter := range []fleet.NodeID{"a", "b"} { // one voter alone could withhold rows
			expect(voter, 1002)
			expect(voter, 498)
			expect(voter, 0)
		}
		expect("c", 0)

		txn = store.Write()
		renamed, removed := row(1, 600), row(2, 1)
		txn.PutNode(renamed)
		txn.RemoveNode(&fleet.Removal{Node: *removed, Index: 601})
		txn.Commit()
		time.Sleep(maxRebuildPause)
		expect("c", 2)
		if len(view.IDs()) != 1499 || view.Name(renamed.ID) != renamed.Name || !view.IsRemoved(removed.ID) {
			t.Errorf("%d hosts, name %s, removed: %t", len(view.IDs()), view.Name(renamed.ID), view.IsRemoved(removed.ID))
		}
	})
}
