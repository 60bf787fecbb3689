// Package associationapi serves associations, and their status and runs on each host.
package associationapi

import (
	"context"
	"time"

	"fleet/node/api/clusterview"
	"fleet/node/command/engine"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// StateWriter has the methods of statewriter.Writer that the handlers use.
type StateWriter interface {
	Eligible(ctx context.Context) ([]fleet.NodeID, error)
}

// Handlers serves the package's operations. See api.Config for the fields that come from it.
type Handlers struct {
	StateWriter StateWriter
	InventoryDB *inventorydb.DB // may be nil
	Catalog     func(ctx context.Context) (*engine.Catalog, error)
	Runs        func(ctx context.Context, node fleet.NodeID, req *rpc.RunsRequest) (*rpc.RunsResponse, error)
	FleetTime   func() time.Time
	Cluster     *clusterview.Source

	// HostsPage limits the bytes on a page of DescribeAssociationHosts.
	HostsPage int
}
