package voter

import (
	"context"

	"fleet/node/agent/part"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// checkAudit asks a voter to check its audit trail.
func (v *Voter) checkAudit(ctx context.Context, voter fleet.NodeID, req *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error) {
	return v.audit.CheckOn(ctx, voter, v.QuorumKey(), req)
}

func (v *Voter) auditCheckParts() []part.Named {
	return []part.Named{{Name: "audit checks", Part: auditChecks{v}}}
}

// auditChecks answers other voters' requests to check the audit trail.
type auditChecks struct{ voter *Voter }

func (auditChecks) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func (a auditChecks) Answer(s *rpc.Server) {
	rpc.MethodCheckAudit.Handle(s, rpc.IgnorePeer(func(ctx context.Context, req *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error) {
		return a.voter.checkAudit(ctx, a.voter.ID(), req)
	}))
}
