package inventorydb

// Cheap checks for callers that track reports without running a query.

import (
	"context"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
)

// Watch returns a channel that is closed when the next report arrives.
func (f *Facts) Watch() <-chan struct{} { return f.watch() }

// Reported returns when a host made the report that this voter has, in Unix nanoseconds by
// the host's clock, or 0.
func (f *Facts) Reported(node fleet.NodeID) int64 {
	has, _ := f.held.Load(node)
	h, _ := has.(held)
	return h.made
}

// HasPatchScans reports whether any host has reported a patch scan.
func (f *Facts) HasPatchScans(ctx context.Context) (found bool, err error) {
	if f.exists() {
		err = f.read(ctx, "SELECT 1 FROM has_patch_summary LIMIT 1", func(*sqlite3.Stmt) { found = true })
	}
	return found, err
}

// PatchHarm returns why a host last reported that it is drained, and the services that patching stopped.
func (f *Facts) PatchHarm(ctx context.Context, node fleet.NodeID) (drained, stopped string, err error) {
	if f.exists() {
		err = f.read(ctx, `SELECT Drained, Stopped FROM has_patch_summary JOIN row_patch_summary USING ("row id") JOIN host ON id = "host id"
WHERE node = ? AND "end day" IS NULL`, func(s *sqlite3.Stmt) { drained, stopped = s.ColumnText(0), s.ColumnText(1) }, string(node))
	}
	return drained, stopped, err
}
