package hosts

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/voterplan"
	"fleet/node/sim"
)

// makeEligible adds one host to an odd number of voters, so that it stores the log without a vote.
func makeEligible(f *sim.Fleet, c *client.Client, name string) {
	f.T.Helper()
	const newIssuer = false
	candidates := [][]byte{f.Candidate(c, name, newIssuer)}
	f.ChangeQuorum(c, f.SignPlan(voterplan.PlanAddition(f.Trust(c), candidates, f.AgentKey)))
}

// replicates reports whether a host has applied all that the voter n1 has.
func replicates(f *sim.Fleet, name string) bool {
	m := f.Nodes[name].RaftMember()
	return m != nil && m.FSM.Applied() >= f.Nodes["n1"].RaftMember().FSM.Applied()
}

// A thief copies the disk of a quorum member. The host leaves the quorum, and later becomes eligible
// again with a new key. The old certificate has not expired and names the same host, but the voters
// must not accept it, because a peer in Raft can rewrite the fleet's state.
func TestFormerQuorumKeyOfAnEligibleHost(t *testing.T) {
	t.Parallel()
	for name, recordsKey := range map[string]bool{"added by this release": true, "added by 0.5.0": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := sim.New(t, 1, 1)
				defer f.StopAll()
				c := f.Client()
				defer c.Close()

				makeEligible(f, c, "n2")
				thief := newImpersonator(f, "n2")
				callVoter := func() error { return thief.ask(fleet.RoleQuorum, f.Address("n1"), rpc.QuorumHost(f.ID("n1"))) }
				if err := callVoter(); err != nil {
					t.Fatalf("the key does not work while it is current: %v", err)
				}

				f.Await(time.Minute, "n2 knows that it was added", f.Nodes["n2"].RaftMember().AddedToRaft)
				f.ChangeQuorum(c, &fleet.ChangeQuorumRequest{Remove: []fleet.NodeID{f.ID("n2")}})
				f.Await(time.Minute, "n2 has deleted its key", func() bool {
					return f.Nodes["n2"].LocalStatus().Role == fleet.RoleNameAgent
				})
				makeEligible(f, c, "n2")

				if !recordsKey {
					testcheck.NoError(t, f.Nodes["n1"].RaftMember().Raft.AddNonvoter(t.Context(), f.ID("n2"), fleet.PublicKey{}))
					f.Crash("n1")
					f.Start("n1")
					f.AwaitReady("n1")
				}

				if err := callVoter(); err == nil {
					t.Error("the voter answered a call with the former key, want it refused")
				}
				f.LabelAsWeb(c, "n2")
				f.Await(time.Minute, "n2 replicates the log with its new key", func() bool { return replicates(f, "n2") })
			})
		})
	}
}
