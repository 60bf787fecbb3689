package node

import (
	"context"

	"fleet/node/agent/part"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// checkAudit asks a voter to check its audit trail.
func (m *member) checkAudit(ctx context.Context, voter fleet.NodeID, req *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error) {
	return m.audit.CheckOn(ctx, voter, m.QuorumKey(), req)
}

func (h quorumHalf) auditCheckParts() []part.Named {
	return []part.Named{{Name: "audit checks", Part: auditChecks{h}}}
}

// auditChecks answers other voters' requests to check the audit trail.
type auditChecks struct{ h quorumHalf }

func (auditChecks) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func (a auditChecks) Answer(s *rpc.Server) {
	rpc.MethodCheckAudit.Handle(s, rpc.IgnorePeer(func(ctx context.Context, req *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error) {
		return a.h.checkAudit(ctx, a.h.ID(), req)
	}))
}
