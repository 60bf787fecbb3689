package node

import (
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// AsVoter returns a voter's quorum RPC client and the IDs of the other voters.
func (n *Node) AsVoter() (*rpc.Client, []fleet.NodeID) {
	m := n.voter.Load()
	return m.Member.RPC, m.OtherVoters()
}
