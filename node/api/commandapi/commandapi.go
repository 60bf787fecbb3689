// Package commandapi serves commands and patch runs, with their results and their stored or live output.
package commandapi

import (
	"context"
	"io"
	"log/slog"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// StateWriter has the methods of statewriter.Writer that the handlers use.
type StateWriter interface {
	Read(ctx context.Context, stale bool) (*state.Store, error)
	History(ctx context.Context, cmd *fleet.Command) ([]fleet.Invocation, error)
	Detail(ctx context.Context, cmd *fleet.Command, inv *fleet.Invocation) (*runcmd.Detail, error)
	Blob(ctx context.Context, host fleet.NodeID, digest fleet.Digest) (io.ReadCloser, error)
	ReadOutput(ctx context.Context, host fleet.NodeID, req *rpc.ReadOutputRequest) (*rpc.ReadOutputResponse, error)
}

// Handlers serves the package's operations. See api.Config for the fields that come from it.
type Handlers struct {
	StateWriter StateWriter
	Prefetch    func(ctx context.Context, details []fleet.Digest) // may be nil
	Heartbeat   time.Duration
	Logger      *slog.Logger
}
