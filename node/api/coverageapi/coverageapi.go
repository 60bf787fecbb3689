// Package coverageapi reports what standing work covers, whom it depends on, and what a change would stop.
package coverageapi

import (
	"context"
	"time"

	"fleet/node/api/clusterview"
	"fleet/node/api/scope"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/raftfsm/state"
)

// StateWriter has the methods of statewriter.Writer that the handlers use.
type StateWriter interface {
	Preview(ctx context.Context, by fleet.OperatorName, key fleet.KeyID,
		changes []fleet.ProposedChange) (before, after *state.Store, _ error)
	Presence(ctx context.Context) map[fleet.NodeID]presence.Seen
}

// Handlers serves the package's operations. See api.Config for the fields that come from it.
type Handlers struct {
	StateWriter StateWriter
	Now         func() time.Time // for silences
	FleetTime   func() time.Time // for permissions
	Cluster     *clusterview.Source
	Drained     func(ctx context.Context, sc *scope.Scope, association string) ([]*fleet.Node, error)
}
