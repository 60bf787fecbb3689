package inventorydb

import (
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc/rpctest"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

func (h *quorumHost) commit(change func(*state.Txn)) {
	tx := h.store.Write()
	change(tx)
	tx.Commit()
}

func TestPatchGroup(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", map[string]string{"PatchGroup": "web"})
	f, _ := h.start(t)
	scan := func(command, notes, want string) {
		t.Helper()
		h.send(t, f, "web1", parts{summaryType: one(inventoryspec.PatchSummary{Product: "p", PatchGroup: "claimed", ExecutionId: command, Notes: notes, OperationStartTime: h.now})})
		h.want(t, f, "SELECT PatchGroup FROM patch_summary", "", want)
	}
	scan("c1", "", "web")
	n := *h.store.Nodes()[0]
	n.Labels = nil
	h.commit(func(tx *state.Txn) { tx.PutNode(&n) })
	scan("c1", "the same scan", "web")
	scan("c2", "", "<nil>")
}

func TestChangeLog(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	h.enrol(t, "old", nil)
	f, stop := h.start(t)
	web1 := h.store.NodesByName("web1")[0]
	report := func(rows ...inventoryspec.PatchChange) {
		h.send(t, f, "web1", parts{changeType: inventoryspec.Rows(rows)})
	}
	days := func(n int) {
		h.now = h.now.AddDate(0, 0, n)
		h.packages(t, f, "old", "bash=1")
	}
	const log = "SELECT node, name, operator, reboot FROM patch_change ORDER BY 2"
	a := inventoryspec.PatchChange{Time: h.now, Name: "a", ExecutionId: "c1", Operator: "claimed", Reboot: "deferred"}
	report(a, a)
	h.want(t, f, log, "", "web1 a <nil> deferred ?old")

	// The voter catches up. c2 was not sent to this host.
	command := &fleet.Command{ID: "c1", Operator: "alice", Targets: []fleet.NodeID{web1.ID}}
	h.commit(func(tx *state.Txn) {
		tx.PutCommand(command)
		tx.PutCommand(&fleet.Command{ID: "c2", Operator: "bob", Index: 1})
	})
	report(a, a)
	h.want(t, f, log, "", "web1 a alice deferred ?old")

	h.commit(func(tx *state.Txn) { tx.DeleteCommand(command) })
	days(10)
	a.Reboot = "rebooted"
	b := inventoryspec.PatchChange{Time: h.now, Name: "b", ExecutionId: "c2", Reboot: "no"}
	report(a, b)
	days(1)
	report(b)
	const both = "web1 a alice rebooted; web1 b <nil> no ?old"
	h.want(t, f, log, "", both)
	h.want(t, f, log, "2026-12-20", "web1 a alice rebooted ?old")

	stop()
	testcheck.NoError(t, remove(f.indexFile()))
	f, _ = h.start(t)
	h.want(t, f, log, "", both)

	h.commit(func(tx *state.Txn) { tx.RemoveNode(&fleet.Removal{Node: *web1, At: h.now.UnixNano()}) })
	days(354)
	h.want(t, f, log, "", both)

	const leader = "mi-00000000000000001"
	voter, net := newQuorumHost(t), &rpctest.Net{}
	net.Serve(t, leader, f.Answer)
	voter.store, voter.now, voter.rpc = h.store, h.now, net.Client(t, identity.Peer{Role: fleet.RoleQuorum, Node: "mi-00000000000000002"})
	g, _ := voter.start(t)
	testcheck.NoError(t, g.importLeaderHistory(t.Context(), leader))
	voter.want(t, g, log, "", both)

	days(2)
	h.want(t, f, log, "", "web1 b <nil> no ?old")
}

func TestOldScanWarning(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, _ := h.start(t)
	scan := func(command string) {
		h.send(t, f, "web1", parts{summaryType: one(inventoryspec.PatchSummary{Product: "p", ExecutionId: command, OperationStartTime: h.now, OperationEndTime: h.now})})
	}
	after := func(days int, want ...fleet.Warning) {
		t.Helper()
		h.now = h.now.AddDate(0, 0, days)
		testcheck.NoError(t, f.checkScans(t.Context()))
		if got := f.FleetWarnings(); !slices.Equal(got, want) {
			t.Errorf("%d days later: got %v, want %v", days, got, want)
		}
	}
	scan("c1")
	after(13)
	after(2, warning.ScanOld.With(14, "web1"))
	scan("c2")
	after(0)
}
