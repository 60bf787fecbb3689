// Package hostapi serves hosts, activations and saved targets.
package hostapi

import (
	"time"

	"fleet/node/api/clusterview"
	"fleet/node/feature/inventorydb"
)

// Handlers serves the package's operations. See api.Config for the fields that come from it.
type Handlers struct {
	InventoryDB *inventorydb.DB // may be nil
	FleetTime   func() time.Time
	Cluster     *clusterview.Source
}
