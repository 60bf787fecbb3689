package node

import (
	"context"
	"crypto/rand"
	"slices"
	"time"

	"fleet/node/agent/admission"
	"fleet/node/cluster/roster"
	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/node/peer/quiet"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
)

// NewLight builds a host for StartLight. It shares the host list of first, unless that is nil.
func NewLight(first *Node, cfg Config) (*Node, error) {
	if first != nil {
		cfg.view = first.view
	}
	return New(cfg)
}

// StartLight starts a lightweight host, with only the components that put load on voters: the
// listener, connections, heartbeats, commands and inventory. The host shares the in-memory
// host list of the node first, which may be n itself. Every host downloads the list, but only
// that node decodes it.
func (n *Node) StartLight(first *Node, report *inventory.Report, contents map[fleet.Digest][]byte) {
	signed := report.Sign(n.self.Key())
	n.rpcServer = rpc.NewServer(n.Log("rpc"), rpc.Methods, admission.PeerOf)
	n.commands.Answer(n.rpcServer)
	rpc.MethodGetBlob.Handle(n.rpcServer, n.getBlob)
	rpc.MethodInventory.Handle(n.rpcServer, rpc.IgnorePeer(func(_ context.Context, req *rpc.InventoryRequest) (*rpc.InventoryResponse, error) {
		resp := &rpc.InventoryResponse{Signed: signed}
		for _, d := range req.Contents {
			resp.Contents = append(resp.Contents, contents[d])
		}
		return resp, nil
	}))
	rpc.MethodPatchState.Handle(n.rpcServer, rpc.IgnorePeer(func(context.Context, *rpc.PatchStateRequest) (*rpc.PatchStateResponse, error) {
		return &rpc.PatchStateResponse{}, nil // a simulated installation leaves the host in service
	}))
	progress := roster.NewView(time.Now) // tracks the download position without storing hosts
	var sender quiet.Sender
	digest := fleet.Sum(signed)
	request := func(voter fleet.NodeID) *rpc.HeartbeatRequest {
		trust := n.Trust()
		return &rpc.HeartbeatRequest{
			Version: n.cfg.Version, TrustVersion: trust.Version, TrustEpoch: trust.Epoch, ViewIndex: progress.At(voter, n.Voters()), Boot: n.boot,
			Keys: n.ringKeys.Wanted(), Inventory: &digest, Assignments: n.associations.Digest(), Unpacks: true, Regular: slices.Contains(n.beats.Regular(), voter),
		}
	}
	// The services already point to n.beats, so it is replaced in place.
	*n.beats = *presence.NewBeats(presence.BeatsConfig{
		Self: n.ID(), Voters: n.Voters, Leader: progress.Leader, Clock: n.clock, Now: time.Now, Logger: n.Log("heartbeats"),
		Excused: func(voter fleet.NodeID) bool { return sender.Excused(n.rpc, voter, request) },
		Send: func(ctx context.Context, voter fleet.NodeID) (time.Time, error) {
			req := request(voter)
			rand.Read(req.Nonce[:])
			resp, err := sender.Send(ctx, n.rpc, voter, req)
			if err != nil {
				return time.Time{}, err
			}
			if n == first {
				err = resp.Unpack()
				n.view.Merge(voter, resp)
			}
			if n == first && len(resp.View) >= 1000 {
				n.beats.Kick() // fetch the next page now: without gossip, relays learn addresses only from this list
			}
			resp.View = nil
			progress.Merge(voter, resp)
			n.ringKeys.Update(resp.Keys, req.Keys)
			n.life.MarkReady()
			return time.Unix(0, resp.Time), err
		},
	})
	go n.finish(n.startTransport())
	n.life.Run("rpc", func(ctx context.Context) error { return n.rpcServer.Serve(ctx, n.transport.Listener(transport.RPC)) })
	n.life.Run("agent", n.commands.Run)
	n.connectToVoters()
}
