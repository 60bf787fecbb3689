package commands

import (
	"context"
	"errors"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/command/cosign"
	"fleet/node/command/dispatch"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
)

// TestLeaderWithholdsCancel has the leader commit a cancel without delivering it. The other
// voters must deliver it.
func TestLeaderWithholdsCancel(t *testing.T) {
	t.Parallel()
	inSimulation(t, 3, 3, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		leader := f.AwaitLeader()
		evil := "n1"
		if leader == evil {
			evil = "n2"
		}

		// Give a follower a dispatcher that sends no cancels, and make it the leader.
		m := f.Nodes[evil].Voter()
		m.Delivery.Dispatcher = dispatch.New(dispatch.Config{ // this voter is not the leader yet
			Store: m.Store, Propose: m.StateWriter.Propose, Collect: m.Signer.Collect, StaleMint: cosign.ErrStaleMint,
			Deliver: func(ctx context.Context, node fleet.NodeID, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
				return rpc.MethodDeliver.Call(ctx, m.Member.RPC, rpc.Agent(node), req)
			},
			SignCancel: m.Signer.Cancel,
			Cancel: func(context.Context, fleet.NodeID, *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
				return nil, errors.New("withheld")
			},
			Keep: func([][]byte) error { return nil },
			Copy: func(context.Context, [][]byte) {},
			Now:  time.Now, Logger: f.Nodes[evil].Config.Logger,
		})
		testcheck.NoError(t, f.Nodes[leader].RaftMember().Raft.TransferTo(t.Context(), f.Nodes[evil].ID()))
		f.Await(10*time.Minute, "the evil one leads", func() bool { return f.Leader() == evil })

		id := f.SendAndAwaitRunning(c, "n1", "n2", "n3", "n4", "n5", "n6")
		begin := time.Now()
		testcheck.NoError(t, cancelCommand(f, c, id))

		counts := f.CheckInvariants(id)
		if took := time.Since(begin); counts[fleet.Cancelled] != 6 || took > 30*time.Second {
			t.Errorf("got %v after %s, want 6 Cancelled within 30s", counts, took)
		}
		if got := f.Leader(); got != evil {
			t.Errorf("%s leads at the end, want %s, because an honest leader delivers the cancel itself", got, evil)
		}
	})
}
