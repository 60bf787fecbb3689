package inventorydb

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc/rpctest"
	"fleet/node/spec/inventoryspec"
)

const versions = "SELECT node, version FROM application"

// A follower converges on the leader's inventory, including a host that it learns of late and
// one whose clock was ahead.
func TestVotersAgree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, voter, net := newQuorumHost(t), newQuorumHost(t), &rpctest.Net{}
		leader.enrol(t, "gone", nil)
		leader.enrol(t, "web1", nil)
		f, _ := leader.start(t)
		leader.packages(t, f, "gone", "bash=1")
		tx := leader.store.Write()
		tx.RemoveNode(&fleet.Removal{Node: *leader.store.NodesByName("gone")[0]})
		tx.Commit()
		ahead := *leader
		ahead.now = ahead.now.Add(24 * time.Hour)
		ahead.packages(t, f, "web1", "bash=1")

		voter.leader = "mi-00000000000000001"
		net.Serve(t, voter.leader, f.Answer)
		voter.rpc = net.Client(t, identity.Peer{Role: fleet.RoleQuorum, Node: "mi-00000000000000002"})
		g, _ := voter.start(t)
		time.Sleep(time.Second)
		tx = voter.store.Write()
		tx.PutNode(leader.store.NodesByName("web1")[0])
		tx.Commit()
		time.Sleep(copyPause)
		voter.want(t, g, versions, "", "web1 1")

		leader.packages(t, f, "web1", "bash=2")
		time.Sleep(time.Second)
		voter.want(t, g, versions, "", "web1 2")
	})
}

// Unreadable content is rejected, because it would break index rebuilds.
func TestUnreadableContent(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	h.enrol(t, "odd", nil)
	f, stop := h.start(t)
	h.packages(t, f, "web1", "bash=1")
	junk := []byte("no table")
	r := inventory.Report{Fleet: testFleet, Node: fleet.NodeIDOf(h.keys["odd"].Public()), Made: h.now.UnixNano(),
		Parts: []inventoryspec.Part{{Type: "AWS:Application", Digest: fleet.Sum(junk), Size: uint32(len(junk)), Captured: h.now.UnixNano()}}}
	list, err := inventory.ParseReport(r.Sign(h.keys["odd"]))
	testcheck.NoError(t, err)
	if f.Take(t.Context(), list, map[fleet.Digest][]byte{fleet.Sum(junk): junk}) == nil {
		t.Error("unreadable content was accepted")
	}
	stop()
	testcheck.NoError(t, os.Remove(f.indexFile()))
	f, _ = h.start(t)
	h.want(t, f, versions, "", "web1 1 ?odd")
}

// A host is unknown on the days after its last report.
func TestOfflineHostIsUnknownInHistory(t *testing.T) {
	h := newQuorumHost(t)
	h.enrol(t, "web1", nil)
	f, _ := h.start(t)
	h.packages(t, f, "web1", "bash=1")
	h.now = h.now.Add(72 * time.Hour)
	h.want(t, f, versions, "2026-12-20", "web1 1")
	h.want(t, f, versions, "2026-12-21", "web1 1 ?web1")
}
