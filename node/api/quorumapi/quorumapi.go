// Package quorumapi serves the quorum's members and keys, and the binaries that it stores for upgrades.
package quorumapi

import (
	"context"
	"io"
	"time"

	"fleet/node/cluster/statewriter"
	"fleet/node/fleet"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
)

// StateWriter has the methods of statewriter.Writer that the handlers use.
type StateWriter interface {
	Presence(ctx context.Context) map[fleet.NodeID]presence.Seen
	HasProgram(d fleet.Digest) bool
	KeepProgram(ctx context.Context, d fleet.Digest, size int64, body io.Reader) (copies int, err error)
	Quorum(ctx context.Context) (statewriter.QuorumView, error)
	Candidate(ctx context.Context, node fleet.NodeID, newIssuer bool) (*fleet.GetCandidateResult, error)
	Eligible(ctx context.Context) ([]fleet.NodeID, error)
}

// Handlers serves the package's operations. See api.Config for the fields that come from it.
type Handlers struct {
	StateWriter StateWriter
	RPC         *rpc.Client
	Lost        time.Duration
	Now         func() time.Time

	// AddressOf returns a host's current address.
	AddressOf func(*fleet.Node) string
}
