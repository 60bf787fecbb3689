package drain

// A runbook's lock on a host acts as a hold, but only the voters store it; see package downtime.

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// AvoidLock keeps the host out of service if lock, which is from LockedBy, is not "".
func (a *Attempt) AvoidLock(lock string) {
	if lock != "" && a.Unfit == "" {
		a.Unfit = "it had to wait for " + lock
	}
}

// LockedBy names the runbook run that keeps this held host out of service, or returns "". The run that has
// sent command does not count. Neither does an unknown one, because a host must be able to return without a quorum.
func (p *Part) LockedBy(ctx context.Context, command fleet.CommandID) string {
	req := &rpc.DrainBeginRequest{Command: command, Held: true}
	resp, err := rpc.CallAnyVoter(ctx, rpc.MethodDrainBegin, p.host.RPC(), p.host.Voters(), hedgeTime, req)
	if err != nil {
		return ""
	}
	return resp.Wait
}
