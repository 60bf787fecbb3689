// Package backupapi serves backups, their schedules, and the plan for resuming automation after a restore.
package backupapi

import (
	"context"
	"io"
	"time"

	"fleet/node/command/engine"
	"fleet/node/feature/filestore"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// StateWriter has the methods of statewriter.Writer that the handlers use.
type StateWriter interface {
	WriteState(ctx context.Context, stale bool, to io.Writer) error
}

// Handlers serves the package's operations. See api.Config for the fields that come from it.
type Handlers struct {
	StateWriter StateWriter
	Files       *filestore.Store
	RPC         *rpc.Client
	Backups     func(ctx context.Context) map[fleet.NodeID]*rpc.BackupsResponse
	Catalog     func(ctx context.Context) (*engine.Catalog, error)
	Now         func() time.Time

	// BackupSlots is the semaphore for backups in progress.
	BackupSlots chan struct{}
}
