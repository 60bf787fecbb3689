// Package accessapi serves operators, leases and logins, and explains what they are allowed to do.
package accessapi

import (
	"context"
	"time"

	"fleet/node/api/clusterview"
	"fleet/node/fleet"
)

// StateWriter has the methods of statewriter.Writer that the handlers use.
type StateWriter interface {
	Eligible(ctx context.Context) ([]fleet.NodeID, error)
}

// Handlers serves the package's operations. See api.Config for the fields that come from it.
type Handlers struct {
	StateWriter StateWriter
	FleetTime   func() time.Time
	Cluster     *clusterview.Source
}
