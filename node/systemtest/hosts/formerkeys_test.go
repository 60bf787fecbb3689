package node

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/voterplan"
	"fleet/raftfsm/entry"
)

// makeEligible adds one host to an odd number of voters, so that it stores the log without a vote.
func (b *simulation) makeEligible(c *client.Client, name string) {
	b.t.Helper()
	const newIssuer = false
	candidates := [][]byte{b.candidate(c, name, newIssuer)}
	b.mustChange(c, b.sign(voterplan.PlanAddition(b.trust(c), candidates, b.keyOf)))
}

// replicates reports whether a host has applied all that the voter n1 has.
func (b *simulation) replicates(name string) bool {
	m := b.nodes[name].raftMember()
	return m != nil && m.FSM.Applied() >= b.nodes["n1"].raftMember().FSM.Applied()
}

// A thief copies the disk of a quorum member. The host leaves the quorum, and later becomes eligible
// again with a new key. The old certificate has not expired and names the same host, but the voters
// must not accept it, because a peer in Raft can rewrite the fleet's state.
func TestFormerQuorumKeyOfAnEligibleHost(t *testing.T) {
	t.Parallel()
	for name, levelAtFirst := range map[string]uint32{"added by this release": entry.MaxLevel, "added by 0.5.0": entry.TrustLevel - 1} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newSimulationWith(t, 1, 1, simulationOptions{levels: map[string]uint32{"n1": levelAtFirst}})
				defer b.stopAll()
				c := b.client()
				defer c.Close()

				b.makeEligible(c, "n2")
				thief := b.thief("n2")
				callVoter := func() error { return thief.ask(fleet.RoleQuorum, b.addr("n1"), rpc.QuorumHost(b.id("n1"))) }
				if err := callVoter(); err != nil {
					t.Fatalf("the key does not work while it is current: %v", err)
				}

				b.wait(time.Minute, "n2 knows that it was added", b.nodes["n2"].raftMember().AddedToRaft)
				b.mustChange(c, &fleet.ChangeQuorumRequest{Remove: []fleet.NodeID{b.id("n2")}})
				b.wait(time.Minute, "n2 has deleted its key", func() bool { return b.nodes["n2"].LocalStatus().Role == fleet.RoleNameAgent })
				b.makeEligible(c, "n2")

				if levelAtFirst < entry.MaxLevel {
					b.crash("n1")
					delete(b.levels, "n1")
					b.start("n1")
					b.wait(time.Minute, "the level rises", func() bool { return b.nodes["n1"].StateMachine().Store().Features() == entry.MaxLevel })
				}

				if err := callVoter(); err == nil {
					t.Error("the voter answered a call with the former key, want it refused")
				}
				b.labelWeb(c, "n2")
				b.wait(time.Minute, "n2 replicates the log with its new key", func() bool { return b.replicates("n2") })
			})
		})
	}
}
