package gossipring

// Gossip does not reveal to a host that the other members have dropped it, so hosts ask each other
// over RPC. The response also carries trust.json, the signed list of voters, if the caller's copy is
// older.

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// isListedBy asks another host whether this host is in its member list, and accepts a newer
// trust.json from it.
func (r *Ring) isListedBy(ctx context.Context, node fleet.NodeID) (bool, error) {
	held := r.cfg.Self.Trust()
	to := rpc.Agent(node)
	defer r.cfg.RPC.Forget(to) // the next check will probably pick other hosts

	resp, err := rpc.MethodListed.Call(ctx, r.cfg.RPC, to, &rpc.ListedRequest{Epoch: held.Epoch, Version: held.Version})
	if err != nil {
		return false, err
	}
	if len(resp.Trust) > 0 {
		if err := r.cfg.Trust.Adopt(resp.Trust); err != nil {
			r.cfg.Logger.Warn("rejected trust.json from another host", "peer", node, "err", err)
		}
	}
	return resp.Listed, nil
}

// AnswerListed handles another host's isListedBy request.
func (r *Ring) AnswerListed(_ context.Context, peer identity.Peer, req *rpc.ListedRequest) (*rpc.ListedResponse, error) {
	ring := r.ringRef.Load()
	if ring == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "%s is not a gossip member", r.cfg.Self.Name())
	}

	resp := &rpc.ListedResponse{Listed: ring.Lists(peer.Node)}
	if held := r.cfg.Self.Trust(); held.NewerThan(req.Epoch, req.Version) {
		resp.Trust = held.Raw()
	}
	return resp, nil
}
