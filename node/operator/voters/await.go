package voters

// This file waits until a committed change of the voters is visible, so that the caller can show the
// new quorum.

import (
	"context"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/trust/ops"
)

// commitWait is how long to wait for a voter to apply a committed change.
const commitWait = 5 * time.Second

// Await returns the quorum once it shows a committed change, or nil on an error or
// timeout. Reads do not wait for Raft's configuration, so a voter may lag behind.
func Await(ctx context.Context, api *client.Client, done *fleet.ChangeQuorumResult) *fleet.DescribeQuorumResult {
	const pollInterval = 100 * time.Millisecond

	deadline := time.Now().Add(commitWait)
	for time.Now().Before(deadline) && ctx.Err() == nil {
		var quorum fleet.DescribeQuorumResult
		if err := ops.DescribeQuorum.Call(ctx, api, fleet.DescribeQuorumRequest{}, &quorum); err != nil {
			return nil
		}
		if showsChange(quorum.Members, done) {
			return &quorum
		}
		sleep.For(ctx, pollInterval)
	}
	return nil
}

// showsChange reports whether the number of members and their roles match a committed change.
func showsChange(members []fleet.QuorumMember, done *fleet.ChangeQuorumResult) bool {
	if len(members) != len(done.Voters)+len(done.Eligible) {
		return false
	}
	for _, m := range members {
		votes := m.Role == fleet.RoleNameVoter
		if votes != slices.Contains(done.Voters, m.InstanceId) {
			return false
		}
	}
	return true
}
