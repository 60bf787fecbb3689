// Package executionapi serves runbooks, maintenance windows and executions of every type.
package executionapi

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
	Now         func() time.Time
	FleetTime   func() time.Time
	Cluster     *clusterview.Source
}
