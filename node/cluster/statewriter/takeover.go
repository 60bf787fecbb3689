package statewriter

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/system/blob"
)

// CopyHistory fetches a command's archived results from one voter.
func (w *Writer) CopyHistory(ctx context.Context, cmd *fleet.Command, from fleet.NodeID) error {
	return w.fetch(ctx, w.cfg.Histories, (*blob.Store).Create, rpc.QuorumHost(from), cmd.History.Digest, func() {})
}

// copyLeavingVoterFiles has a future voter copy the files that only a leaving voter may have. New voters
// otherwise do that in the background, which a second change can overtake.
func (w *Writer) copyLeavingVoterFiles(ctx context.Context, current, next *identity.Trust) error {
	leaving := slices.DeleteFunc(current.VoterIDs(), next.HasVoter)
	reachable := w.Reachability(ctx, leaving)
	if !slices.ContainsFunc(leaving, func(id fleet.NodeID) bool { return reachable[id] }) {
		return nil // there is no voter to copy from
	}

	if next.HasVoter(w.cfg.Self) {
		return w.cfg.TakeOver(ctx)
	}
	_, err := rpc.MethodTakeOver.Call(ctx, w.cfg.RPC, rpc.QuorumHost(next.Voters[0].Node), &rpc.Empty{})
	return err
}
