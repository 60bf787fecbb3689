package node

import (
	"context"
	"errors"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/command/cosign"
	"fleet/node/command/dispatch"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// TestLeaderWithholdsCancel has the leader commit a cancel without delivering it. The other
// voters must deliver it.
func TestLeaderWithholdsCancel(t *testing.T) {
	t.Parallel()
	inSimulation(t, 3, 3, func(t *testing.T, b *simulation, c *client.Client) {
		leader := b.awaitLeader("")
		evil := "n1"
		if leader == evil {
			evil = "n2"
		}
		m := b.nodes[evil].voter.Load()
		m.Delivery.Dispatcher = dispatch.New(dispatch.Config{ // this voter is not the leader yet
			Store: m.Store, Propose: m.Control.Propose, Collect: m.Signer.Collect, StaleMint: cosign.ErrStaleMint,
			Deliver: func(ctx context.Context, node fleet.NodeID, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
				return rpc.MethodDeliver.Call(ctx, m.Member.RPC, rpc.Agent(node), req)
			},
			SignCancel: m.Signer.Cancel,
			Cancel: func(context.Context, fleet.NodeID, *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
				return nil, errors.New("withheld")
			},
			Keep: func([][]byte) error { return nil }, Copy: func(context.Context, [][]byte) {}, Now: time.Now, Logger: b.nodes[evil].log,
		})
		if err := b.nodes[leader].raftMember().Raft.TransferTo(t.Context(), b.nodes[evil].ID()); err != nil {
			t.Fatal(err)
		}
		b.until("the evil one leads", func() bool { return b.leader() == evil })
		id := b.started(c, "n1", "n2", "n3", "n4", "n5", "n6")
		begin := time.Now()
		if err := b.cancel(c, id); err != nil {
			t.Fatal(err)
		}
		counts := b.checkInvariants(id)
		if took := time.Since(begin); counts[fleet.Cancelled] != 6 || took > 30*time.Second {
			t.Errorf("after %s: %v", took, counts)
		}
		if b.leader() != evil {
			t.Error("another led at the end: that shows nothing")
		}
	})
}
