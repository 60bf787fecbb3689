package statemanager

// A rollout's command waits on the host while the association is still running there. The voters
// count it as started, and so do not cancel it when the rollout stops. The host asks them instead.

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

func (a *Assigner) serveWithdrawn(ctx context.Context, peer identity.Peer, req *rpc.WithdrawnRequest) (*rpc.WithdrawnResponse, error) {
	store, err := a.host.Read(ctx)
	if err != nil {
		return nil, err
	}

	resp := &rpc.WithdrawnResponse{}
	v := store.Snapshot()
	c := v.Command(req.Command)
	if c == nil || !slices.Contains(c.Targets, peer.Node) || v.Execution(c.Execution) == nil {
		return resp, nil
	}

	e := v.Execution(c.Execution)
	switch newest := v.Newest(e.Type, e.Name); {
	case newest == nil:
		resp.Reason = "the association was removed"
	case newest.Index != e.Source:
		resp.Reason = "a newer version replaced it"
	case v.Paused(e.Type, e.Name):
		resp.Reason = "the association was paused"
	case v.StoppedBy(e.ID) != "", !e.Open():
		resp.Reason = "the rollout was stopped"
	}
	return resp, nil
}

// fetchWithdrawalReason returns why a rollout's command must not start, or "". Without an answer, it starts.
func (k *Reconciler) fetchWithdrawalReason(ctx context.Context, command fleet.CommandID) string {
	for _, voter := range k.host.Voters() {
		resp, err := rpc.MethodWithdrawn.Call(ctx, k.host.RPC(), rpc.QuorumHost(voter), &rpc.WithdrawnRequest{Command: command})
		if err == nil {
			return clean(resp.Reason, maxReason)
		}
	}
	return ""
}
