package scheduler

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc/rpctest"
)

// The future voter does not answer while a rollout is running. The change is committed anyway after a bounded
// time, and the rollout is reported as lost.
func TestHandOverDoesNotBlockTheChange(t *testing.T) {
	simulate(t, func(t *testing.T, v *voter, s *Scheduler) {
		v.define(fleet.AssociationType, association)
		lead(t, s, time.Second)
		v.client = new(rpctest.Net).Client(t, identity.Peer{Node: self, Role: fleet.RoleQuorum})
		next := &identity.Trust{K: 1, Voters: []identity.TrustVoter{{Node: "offline", Key: key("offline").Public()}}}

		began := time.Now()
		committed := false
		lost, err := s.HandOver(t.Context(), next, func() error { committed = true; return nil })
		testcheck.NoError(t, err)

		if took := time.Since(began); !committed || took > handOverTime {
			t.Errorf("got committed=%t after %s, want true within %s", committed, took, handOverTime)
		}
		if len(lost) != 1 || lost[0].Type != fleet.AssociationType {
			t.Errorf("got %d lost executions, want the rollout", len(lost))
		}
	})
}
