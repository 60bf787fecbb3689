package node

import (
	"context"

	"fleet/raftfsm"
)

// ProposeBytes appends raw bytes to the log as a compromised leader could, bypassing every
// check except Apply's.
func (n *Node) ProposeBytes(ctx context.Context, entry []byte) (raftfsm.Answer, error) {
	return n.raftMember().Raft.Propose(ctx, entry)
}

// OwnFSM returns a quorum member's state machine.
func (n *Node) OwnFSM() *raftfsm.FSM { return n.raftMember().FSM }
