package node

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// checkAudit has a voter check its audit trail.
func (m *member) checkAudit(ctx context.Context, voter fleet.NodeID, req *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error) {
	return rpc.Call[rpc.CheckAuditRequest, rpc.CheckAuditResponse](ctx, m.rpc, rpc.QuorumHost(voter), rpc.MethodCheckAudit, req)
}

func (h quorumHalf) auditCheckParts() []namedPart { return nil }
