package audit

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// Each voter keeps its own copy of the audit trail, and only it can read those files. This file
// routes a request to check them to that voter, and fetches other voters' copies for comparison.

// catchUp is how long a check waits for this voter to apply the requested audit line.
const catchUp = 15 * time.Second

// CheckOn has a voter, which may be this one, check its files or sign a checkpoint. key is
// this voter's quorum key.
func (m *Maintainer) CheckOn(ctx context.Context, voter fleet.NodeID, key identity.PrivateKey,
	req *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error) {
	if voter != m.host.ID() {
		return rpc.MethodCheckAudit.Call(ctx, m.host.QuorumRPC(), rpc.QuorumHost(voter), req)
	}
	if err := m.awaitLine(ctx, req.Head); err != nil {
		return nil, err
	}

	head := func() state.Audit { return m.host.Store().Audit() }
	wantsCheckpoint := req.Export != (fleet.AuditRange{})
	if !wantsCheckpoint {
		return m.CheckFiles(ctx, req.Head, head, m.fetchSegmentCopies)
	}

	point, err := m.Checkpoint(ctx, m.host.Store().Fleet().ID, head(), req.Export, req.Gaps)
	if err != nil {
		return nil, err
	}
	return &rpc.CheckAuditResponse{Signature: key.Sign(identity.UseAudit, point.Encode())}, nil
}

// awaitLine waits up to catchUp for the replicated state to reach line seq.
func (m *Maintainer) awaitLine(ctx context.Context, seq uint64) error {
	late := time.NewTimer(catchUp)
	defer late.Stop()

	for {
		store := m.host.Store()
		grown := store.WatchAudit()
		if store.Audit().Seq >= seq {
			return nil
		}

		select {
		case <-grown:
		case <-store.Abandoned():
			// The state was replaced, so watch the new one.
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-late.C:
			return fleet.Errorf(fleet.Unavailable, "the voter's log is behind: it has audit line %d of %d", store.Audit().Seq, seq)
		}
	}
}

// fetchSegmentCopies fetches segment n from each of the other voters and passes it to the callback,
// until the callback returns true.
func (m *Maintainer) fetchSegmentCopies(ctx context.Context, n uint64, enough func(text []byte) bool) {
	for _, voter := range m.host.OtherVoters() {
		resp, err := rpc.MethodAuditLines.Call(ctx, m.host.QuorumRPC(), rpc.QuorumHost(voter), &rpc.AuditLinesRequest{Segment: n})
		if err == nil && enough(resp.Lines) {
			return
		}
	}
}
