package inventorydb

import (
	"context"
	"slices"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/spec/warning"
)

// oldScanDays is the age at which a host's last patch scan causes a warning.
const oldScanDays = 14

// FleetWarnings names the hosts whose patch status comes from an old scan.
func (d *DB) FleetWarnings() []fleet.Warning {
	if w := d.oldScans.Load(); w != nil {
		return []fleet.Warning{*w}
	}
	return nil
}

// watchScans updates the warning in the background, so that FleetWarnings never waits for a query.
func (d *DB) watchScans(ctx context.Context) {
	failed := false // only the first of consecutive failures is logged
	for sleep.For(ctx, time.Minute) {
		err := d.checkScans(ctx)
		if err != nil && !failed && ctx.Err() == nil {
			d.host.Log("facts").Warn("cannot check the age of patch scans", "err", err)
		}
		failed = err != nil
	}
}

// scannedBeforeSQL selects the hosts whose latest patch scan ended before a Unix time.
// has_patch_summary links each host to its summaries, and the link without an "end day" is current.
const scannedBeforeSQL = `SELECT node FROM has_patch_summary JOIN row_patch_summary USING ("row id") JOIN host ON id = "host id"
WHERE "end day" IS NULL AND OperationEndTime < ?`

// checkScans sets or clears the warning that FleetWarnings returns.
func (d *DB) checkScans(ctx context.Context) error {
	if !d.exists() {
		return nil // the database has not been created yet
	}

	var names []string
	addHost := func(row *sqlite3.Stmt) {
		id := fleet.NodeID(row.ColumnText(0))
		if n := d.host.Store().Node(id); n != nil { // a removed host can still have rows
			names = append(names, n.Name)
		}
	}
	cutoff := d.host.Stamp().Add(-oldScanDays * 24 * time.Hour)
	if err := d.read(ctx, scannedBeforeSQL, addHost, cutoff.Unix()); err != nil {
		return err
	}

	if names == nil {
		d.oldScans.Store(nil)
		return nil
	}
	slices.Sort(names)
	d.oldScans.Store(new(warning.ScanOld.With(oldScanDays, fleet.FewOf(names))))
	return nil
}
