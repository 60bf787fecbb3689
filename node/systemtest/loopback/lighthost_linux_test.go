package loopback

// This file has the lightweight hosts of BenchmarkScale. They run only what puts load on voters: the
// listener, connections, heartbeats, commands and inventory.

import (
	"context"
	"crypto/rand"
	"slices"
	"time"

	"fleet/node"
	"fleet/node/cluster/roster"
	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/node/peer/quiet"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
)

// newLightHost builds a host for startLightHost. It shares the host list of first, unless that is nil.
func newLightHost(first *node.Node, cfg node.Config) (*node.Node, error) {
	if first != nil {
		cfg.Simulation.Roster = sim.Inspect(first).Roster
	}
	return node.New(cfg)
}

// startLightHost starts a host that has the given inventory. Every host downloads the host list, but
// only first, which may be n itself, decodes it.
func startLightHost(n, first *node.Node, report *inventory.Report, contents map[fleet.Digest][]byte) {
	signed := report.Sign(n.Key())
	h := &lightHost{Node: sim.Inspect(n), decodesList: n == first, inventory: fleet.Sum(signed), progress: roster.NewView(time.Now)}

	// The services already point to Beats, so it is replaced in place.
	*h.Beats = *presence.NewBeats(presence.BeatsConfig{
		Self:    n.ID(),
		Voters:  n.Voters,
		Leader:  h.progress.Leader,
		Clock:   h.Clock,
		Now:     time.Now,
		Logger:  n.Log("heartbeats"),
		Excused: func(voter fleet.NodeID) bool { return h.sender.Excused(n.RPC(), voter, h.request) },
		Send:    h.send,
	})

	node.StartMinimal(n, func(s *rpc.Server) {
		rpc.MethodInventory.Handle(s, rpc.IgnorePeer(func(_ context.Context, req *rpc.InventoryRequest) (*rpc.InventoryResponse, error) {
			resp := &rpc.InventoryResponse{Signed: signed}
			for _, d := range req.Contents {
				resp.Contents = append(resp.Contents, contents[d])
			}
			return resp, nil
		}))
		rpc.MethodPatchState.Handle(s, rpc.IgnorePeer(func(context.Context, *rpc.PatchStateRequest) (*rpc.PatchStateResponse, error) {
			return &rpc.PatchStateResponse{}, nil // a simulated installation leaves the host in service
		}))
	})
}

// A lightHost sends heartbeats in place of the real service.
type lightHost struct {
	*sim.Node
	decodesList bool
	inventory   fleet.Digest
	progress    *roster.View // tracks the download position without storing hosts
	sender      quiet.Sender
}

func (h *lightHost) request(voter fleet.NodeID) *rpc.HeartbeatRequest {
	trust := h.Trust()
	return &rpc.HeartbeatRequest{
		Version:      h.Version(),
		TrustVersion: trust.Version,
		TrustEpoch:   trust.Epoch,
		ViewIndex:    h.progress.At(voter, h.Voters()),
		Boot:         h.Boot,
		Keys:         h.GossipKeys.Wanted(),
		Inventory:    &h.inventory,
		Assignments:  h.Associations.Digest(),
		Unpacks:      true,
		Capabilities: fleet.OwnCapabilities(),
		Regular:      slices.Contains(h.Beats.Regular(), voter),
	}
}

func (h *lightHost) send(ctx context.Context, voter fleet.NodeID) (time.Time, error) {
	req := h.request(voter)
	rand.Read(req.Nonce[:])
	resp, err := h.sender.Send(ctx, h.RPC(), voter, req)
	if err != nil {
		return time.Time{}, err
	}

	if h.decodesList {
		err = resp.Unpack()
		h.Roster.Merge(voter, resp)
		if len(resp.View) >= 1000 {
			h.Beats.Kick() // fetch the next page now: without gossip, relays learn addresses only from this list
		}
	}

	resp.View = nil
	h.progress.Merge(voter, resp)
	h.GossipKeys.Update(resp.Keys, req.Keys)
	h.Lifecycle.MarkReady()
	return time.Unix(0, resp.Time), err
}
