// Package inventoryapi serves inventory queries and refreshes, and the hosts' exposure to vulnerabilities.
package inventoryapi

import (
	"context"

	"fleet/node/api/clusterview"
	"fleet/node/api/scope"
	"fleet/node/feature/advisories"
	"fleet/node/feature/inventory"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
)

// Handlers serves the package's operations. See api.Config for the fields that come from it.
type Handlers struct {
	InventoryDB *inventorydb.DB // may be nil
	Advisories  *advisories.Library
	Collect     func(ctx context.Context, node fleet.NodeID) (*inventory.Signed, error)
	Cluster     *clusterview.Source

	// Associations calls each for every visible association and host.
	Associations func(ctx context.Context, sc *scope.Scope, each func(*inventorydb.AssociationState)) error
}
