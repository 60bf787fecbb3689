package statemanager

// A rollout delivers a new version of an association to each host as a command. If an earlier run of
// that association is still in progress on the host, the command waits there. The voters already
// count it as started, so they do not cancel it if the rollout stops in the meantime. After such a
// wait, the host therefore asks a voter whether the command was withdrawn, and skips it if so.

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// serveWithdrawn runs on a voter. The response has the reason that the calling host must not start a
// command. The reason is empty if the command may start, is unknown, or is not for that host.
func (a *Assigner) serveWithdrawn(ctx context.Context, peer identity.Peer, req *rpc.WithdrawnRequest) (*rpc.WithdrawnResponse, error) {
	store, err := a.host.Read(ctx)
	if err != nil {
		return nil, err
	}

	resp := &rpc.WithdrawnResponse{}
	state := store.Snapshot()
	command := state.Command(req.Command)
	if command == nil || !slices.Contains(command.Targets, peer.Node) {
		return resp, nil
	}
	rollout := state.Execution(command.Execution)
	if rollout == nil {
		return resp, nil
	}

	switch newest := state.Newest(rollout.Type, rollout.Name); {
	case newest == nil:
		resp.Reason = "the association was removed"
	case newest.Index != rollout.Source: // Source is the log index of the version that is rolled out
		resp.Reason = "a newer version replaced it"
	case state.Paused(rollout.Type, rollout.Name):
		resp.Reason = "the association was paused"
	case state.StoppedBy(rollout.ID) != "", !rollout.Open():
		resp.Reason = "the rollout was stopped"
	}
	return resp, nil
}

// fetchWithdrawalReason runs on the host. It returns why a rollout's command must not start, or "".
// If no voter responds, the command starts.
func (rec *Reconciler) fetchWithdrawalReason(ctx context.Context, command fleet.CommandID) string {
	for _, voter := range rec.host.Voters() {
		resp, err := rpc.MethodWithdrawn.Call(ctx, rec.host.RPC(), rpc.QuorumHost(voter), &rpc.WithdrawnRequest{Command: command})
		if err == nil {
			return clean(resp.Reason, maxReason)
		}
	}
	return ""
}
