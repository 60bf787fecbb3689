// Package auditapi serves the audit trail, and the events that are derived from it.
package auditapi

import (
	"context"
	"log/slog"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/clusterview"
	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// Handlers serves the package's operations. See api.Config for the fields that come from it.
type Handlers struct {
	StateWriter apicall.StateReader
	Self        fleet.NodeID
	Trail       *audit.Store  // may be nil
	Notes       apicall.Notes // may be nil
	CheckAudit  func(ctx context.Context, voter fleet.NodeID, req *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error)
	Cluster     *clusterview.Source
	Heartbeat   time.Duration
	Logger      *slog.Logger
}
