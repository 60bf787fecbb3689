package rendezvous

import (
	"context"

	"fleet/node/command/runcmd"
	"fleet/node/feature/recordings"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

var _ runcmd.Revocable = plugin{}

// Revoked asks a voter whether a finished session was killed or its operator revoked.
func (p plugin) Revoked(ctx context.Context, session fleet.CommandID) (bool, error) {
	ended := func(err error) bool { return recordings.Revoked(err) || recordings.Killed(err) }
	_, err := rpc.CallAnyVoterUntil(ctx, rpc.MethodRecord, p.host.RPC(), p.host.Voters(), voterHedgeDelay, &rpc.RecordRequest{Command: session}, ended)
	switch {
	case ended(err):
		return true, nil
	case fleet.KindOf(err) == fleet.NotFound: // the voters no longer have the command
		return false, nil
	}
	return false, err
}
