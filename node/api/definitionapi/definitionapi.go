// Package definitionapi serves definitions of every type, their stored files, and the status of notifications.
package definitionapi

import (
	"context"
	"time"

	"fleet/node/feature/filestore"
	"fleet/node/feature/notifier"
)

// Handlers serves the package's operations. See api.Config for the fields that come from it.
type Handlers struct {
	Files     *filestore.Store
	Stores    *filestore.Registry
	TestSink  func(ctx context.Context, name string) ([]notifier.VoterTest, []string, error)
	FleetTime func() time.Time
}
