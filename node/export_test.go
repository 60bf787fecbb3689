package node

import (
	"context"
	"time"

	"fleet/node/agent/part"
	"fleet/node/agent/voter"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/raftfsm/entry"
)

// ProposeHere proposes an entry on the leader. Benchmarks use it to measure a commit without
// API overhead.
func (n *Node) ProposeHere(ctx context.Context, body entry.Body) error {
	_, err := n.voter.Load().Control.Propose(ctx, body)
	return err
}

// DeliverDirectly makes a leader use no relays.
func (n *Node) DeliverDirectly(v bool) { n.direct.Store(v) }

// Enrol commits a join request on a node that leads.
func (n *Node) Enrol(ctx context.Context, request []byte) error {
	m := n.voter.Load()
	answer, err := m.Propose(ctx, &entry.Enrol{Stamp: m.Stamp().UnixNano(), Request: request})
	if err != nil {
		return err
	}
	return answer.Err
}

// RecordHeartbeat updates a voter's table as a heartbeat does, and builds no response.
func (n *Node) RecordHeartbeat(id fleet.NodeID, seen presence.Seen) {
	n.seen.Record(id, seen)
	n.seen.RecordInstance(id, seen.Boot, seen.Source, seen.LastSeen)
}

// Facts returns a voter's inventory store.
func (n *Node) Facts() *inventorydb.Facts { return quorumPart[*inventorydb.Facts](n.voter.Load()) }

// quorumPart returns a voter's part of type T.
func quorumPart[T part.Part](v *voter.Voter) T {
	for _, p := range v.Parts {
		if found, ok := p.Part.(T); ok {
			return found
		}
	}
	panic("the voter has no such part")
}

// Started returns when the agent started.
func (n *Node) Started() time.Time { return n.started }
