package sim

import (
	"context"
	"fmt"
	"reflect"

	"fleet/node"
	"fleet/node/agent/part"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/voter"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// A Node is a running agent, with access to its services.
type Node struct {
	*node.Node
	node.Internals
}

// Inspect gives access to the services of an agent, which need not be simulated.
func Inspect(n *node.Node) *Node {
	return &Node{Node: n, Internals: node.InternalsOf(n)}
}

// RaftMember returns the host's membership of the quorum, or nil.
func (n *Node) RaftMember() *raftmember.Member {
	if v := n.Voter(); v != nil {
		return v.Member
	}
	return nil
}

// StateMachine returns the state machine of a quorum member.
func (n *Node) StateMachine() *raftfsm.FSM { return n.RaftMember().FSM }

// TryPropose proposes an entry on the leader, without going through the API.
func (n *Node) TryPropose(ctx context.Context, body entry.Body) error {
	_, err := n.Voter().StateWriter.Propose(ctx, body)
	return err
}

// QuorumPart returns a voter's part of type T.
func QuorumPart[T part.Part](v *voter.Voter) T {
	for _, named := range v.Parts {
		if found, ok := named.Part.(T); ok {
			return found
		}
	}
	panic(fmt.Sprintf("the voter has no part of type %s", reflect.TypeFor[T]()))
}
