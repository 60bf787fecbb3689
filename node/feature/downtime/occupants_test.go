package downtime

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// The host a waits for b, which has failed. The voter c is in no cluster.
func TestVoterOvertakesABlockedHost(t *testing.T) {
	l := newLeader(map[string]string{fleet.ClusterLabel: "db"})
	l.rows(fleet.Staged, fleet.Failed, fleet.Staged)
	l.responses["b"] = &rpc.PatchStateResponse{Trouble: "dead"}

	tx := l.store.Write()
	tx.PutNode(&fleet.Node{ID: "c"})
	tx.PutTrust(&identity.Trust{Voters: []identity.TrustVoter{{Node: "c"}}})
	tx.Commit()

	g := New(l)
	for i, want := range []bool{true, false} {
		isHeld := g.Apart(t.Context(), l.store.Command("rest"))
		if !isHeld("a") {
			t.Errorf("decision %d: a may start", i)
		}
		if got := isHeld("c"); got != want {
			t.Errorf("decision %d: the voter is held: %v, want %v", i, got, want)
		}
	}
}
