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

const oldScanDays = 14

// FleetWarnings names the hosts whose patch status comes from an old scan.
func (f *Facts) FleetWarnings() []fleet.Warning {
	if w := f.oldScans.Load(); w != nil {
		return []fleet.Warning{*w}
	}
	return nil
}

// watchScans keeps the result of FleetWarnings up to date, which must not wait for the index.
func (f *Facts) watchScans(ctx context.Context) {
	failed := false // only the first of consecutive failures is logged
	for sleep.For(ctx, time.Minute) {
		err := f.checkScans(ctx)
		if err != nil && !failed && ctx.Err() == nil {
			f.host.Log("facts").Warn("cannot check the age of patch scans", "err", err)
		}
		failed = err != nil
	}
}

func (f *Facts) checkScans(ctx context.Context) error {
	if !f.exists() {
		return nil
	}
	var names []string
	err := f.read(ctx, `SELECT node FROM has_patch_summary JOIN row_patch_summary USING ("row id") JOIN host ON id = "host id"
WHERE "end day" IS NULL AND OperationEndTime < ?`, func(s *sqlite3.Stmt) {
		if n := f.host.Store().Node(fleet.NodeID(s.ColumnText(0))); n != nil {
			names = append(names, n.Name)
		}
	}, f.host.Stamp().Add(-oldScanDays*24*time.Hour).Unix())
	if err != nil {
		return err
	}

	if names == nil {
		f.oldScans.Store(nil)
		return nil
	}
	slices.Sort(names)
	f.oldScans.Store(new(warning.ScanOld.With(oldScanDays, fleet.FewOf(names))))
	return nil
}
