// Package hostapi serves hosts, activations and saved targets.
package hostapi

import (
	"time"

	"fleet/node/api/clusterview"
	"fleet/node/feature/facts"
)

// Handlers serves the package's operations. See api.Config for the fields that come from it.
type Handlers struct {
	Facts     *facts.Facts // may be nil
	FleetTime func() time.Time
	Cluster   *clusterview.Source
}
