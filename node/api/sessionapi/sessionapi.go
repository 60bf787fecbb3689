// Package sessionapi serves tunnels to the hosts of sessions, and the summaries and recordings of sessions.
package sessionapi

import (
	"context"
	"io"
	"net"
	"time"

	"fleet/node/fleet"
)

// Handlers serves the package's operations. See api.Config for the fields that come from it.
type Handlers struct {
	Reach     func(ctx context.Context, node fleet.NodeID, source string) (net.Conn, error)
	Sessions  func(ctx context.Context, req *fleet.ListSessionSummariesRequest) (*fleet.ListSessionSummariesResult, error)
	Recording func(ctx context.Context, id fleet.CommandID, to io.Writer) error
	Now       func() time.Time

	// MarkRelay tells the server that a caller's connection now carries a session.
	MarkRelay func(net.Conn)
}
