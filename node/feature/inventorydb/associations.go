package inventorydb

// What hosts have reported about their associations.

import (
	"context"
	"strings"
	"time"
	"unicode"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
)

// maxAssociationText bounds each text that a host reports, in bytes.
const maxAssociationText = 600

// AssociationReport is one host's unverified report on one association.
type AssociationReport struct {
	Version              uint32
	Revision             string
	Status               fleet.SyncStatus
	Reason, Changes      string
	Since, LastCorrected fleet.Instant
	Corrections          int
	Captured             fleet.Instant // when the host signed its last inventory report
}

// AssociationGaps returns an entry for each host that has reported its associations. The value
// is empty, or explains why the report may not reflect the current state.
func (f *Facts) AssociationGaps(ctx context.Context) (map[fleet.NodeID]string, error) {
	gaps := map[fleet.NodeID]string{}
	now := f.host.Stamp()
	const query = "SELECT node, made, problem FROM host JOIN part ON part.host = id AND type = ?"
	err := f.read(ctx, query, func(s *sqlite3.Stmt) {
		gap := HostText(s.ColumnText(2))
		if now.Sub(time.Unix(0, s.ColumnInt64(1))) > maxReportAge {
			gap = "the host's last report is out of date"
		}
		gaps[fleet.NodeID(s.ColumnText(0))] = gap
	}, inventoryspec.AssociationType)
	return gaps, err
}

// AssociationReports returns the reports on one association. It reads no rows of the others.
func (f *Facts) AssociationReports(ctx context.Context, name string) (map[fleet.NodeID]AssociationReport, error) {
	reports := map[fleet.NodeID]AssociationReport{}
	shared := map[int64]AssociationReport{} // by row ID: hosts with the same result share a row

	const query = `SELECT node, "row id", Since, LastCorrected, Version, Revision, Status, Reason, Changes, Corrections, made
FROM row_association CROSS JOIN has_association USING ("row id") CROSS JOIN host ON id = "host id"
WHERE Name = ?1 AND Name = ?1 COLLATE BINARY AND "end day" IS NULL`
	err := f.read(ctx, query, func(s *sqlite3.Stmt) {
		r, ok := shared[s.ColumnInt64(1)]
		if !ok {
			r = AssociationReport{
				Version:     uint32(s.ColumnInt64(4)),
				Revision:    HostText(s.ColumnText(5)),
				Status:      KnownStatus(fleet.SyncStatus(s.ColumnText(6))),
				Reason:      HostText(s.ColumnText(7)),
				Changes:     HostText(s.ColumnText(8)),
				Corrections: int(min(max(s.ColumnInt64(9), 0), 1000)),
			}
			shared[s.ColumnInt64(1)] = r
		}

		r.Since = instantOf(s.ColumnInt64(2))
		r.LastCorrected = instantOf(s.ColumnInt64(3))
		r.Captured = instantOf(s.ColumnInt64(10) / int64(time.Second))
		reports[fleet.NodeID(s.ColumnText(0))] = r
	}, name)
	return reports, err
}

// read runs a statement on the index, and rebuilds the index first if it is damaged.
func (f *Facts) read(ctx context.Context, sql string, row func(*sqlite3.Stmt), args ...any) error {
	return f.withOpenIndex(ctx, func() error {
		each := func(s *sqlite3.Stmt) error {
			row(s)
			return nil
		}
		err := f.index.db.run(sql, each, args...)
		if !isCorrupt(err) {
			return err
		}
		if err := f.rebuild(context.WithoutCancel(ctx), err); err != nil {
			return err
		}
		return f.index.db.run(sql, each, args...)
	})
}

// instantOf converts a host's time in seconds. One that is out of range is zero.
func instantOf(seconds int64) fleet.Instant {
	const limit = 1 << 33 // the year 2242, which still fits in an int64 of nanoseconds
	if seconds <= 0 || seconds >= limit {
		return 0
	}
	return fleet.InstantOf(seconds * int64(time.Second))
}

// KnownStatus returns SyncUnknown for a status that this release does not define.
func KnownStatus(s fleet.SyncStatus) fleet.SyncStatus {
	switch s {
	case fleet.SyncInSync, fleet.SyncCorrected, fleet.SyncDrifted, fleet.SyncFailed:
		return s
	default:
		return fleet.SyncUnknown
	}
}

// HostText reduces untrusted text to one short line.
func HostText(text string) string {
	if len(text) > maxAssociationText {
		text = text[:maxAssociationText-3] + "..."
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(text, ""))
}
