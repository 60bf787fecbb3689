package inventorydb

// Each host sends its inventory to the voters as a report. These are cheap lookups for callers that
// follow the reports, and do not need a full inventory query.

import (
	"context"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
)

// Watch returns a channel that is closed when the next report arrives.
func (d *DB) Watch() <-chan struct{} { return d.watch() }

// Reported returns when a host made the report that this voter has, in Unix nanoseconds by
// the host's clock, or 0.
func (d *DB) Reported(node fleet.NodeID) int64 {
	value, _ := d.held.Load(node)
	report, _ := value.(held) // zero if the host has no report
	return report.made
}

// HasPatchScans reports whether any host has reported a patch scan.
func (d *DB) HasPatchScans(ctx context.Context) (found bool, err error) {
	if d.exists() {
		err = d.read(ctx, "SELECT 1 FROM has_patch_summary LIMIT 1", func(*sqlite3.Stmt) { found = true })
	}
	return found, err
}
