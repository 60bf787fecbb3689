package inventorydb

// An association is a document that hosts apply repeatedly. Hosts report the results as a part of
// their inventory, and this file reads those reports from the SQLite index. A host can report
// anything, so texts, statuses, counts and times are sanitized on the way out.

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
	Parameters           string        // for verdict.ParseReads
	Captured             fleet.Instant // when the host signed its last inventory report

	Tolerated bool // see fleet.AssociationHost; hosts never report it
}

// AssociationGaps returns an entry for each host that has reported its associations. The value
// is empty, or explains why the report may not reflect the current state.
func (d *DB) AssociationGaps(ctx context.Context) (map[fleet.NodeID]string, error) {
	gaps := map[fleet.NodeID]string{}
	now := d.host.Stamp()
	const query = "SELECT node, made, problem FROM host JOIN part ON part.host = id AND type = ?"
	const colNode, colMade, colProblem = 0, 1, 2
	err := d.read(ctx, query, func(s *sqlite3.Stmt) {
		gap := HostText(s.ColumnText(colProblem))
		if !isFresh(d.host.Store(), s.ColumnInt64(colMade), now) {
			gap = "the host's last report is out of date"
		}
		gaps[fleet.NodeID(s.ColumnText(colNode))] = gap
	}, inventoryspec.AssociationType)
	return gaps, err
}

// AssociationReports returns the reports on one association. It reads no rows of the others.
func (d *DB) AssociationReports(ctx context.Context, name string) (map[fleet.NodeID]AssociationReport, error) {
	reports := map[fleet.NodeID]AssociationReport{}
	shared := map[int64]AssociationReport{} // by row ID: hosts with the same result share a row

	// row_association has each distinct result once. has_association links it to its hosts, with their
	// own timestamps, and a link without an "end day" is current. Name is compared twice: the first
	// test can use the case-insensitive index, and the second makes the match exact.
	const query = `SELECT node, "row id", Since, LastCorrected, Version, Revision, Status, Reason, Changes, Corrections, Parameters, made
FROM row_association CROSS JOIN has_association USING ("row id") CROSS JOIN host ON id = "host id"
WHERE Name = ?1 AND Name = ?1 COLLATE BINARY AND "end day" IS NULL`
	const (
		colNode = iota
		colRowID
		colSince
		colLastCorrected
		colVersion
		colRevision
		colStatus
		colReason
		colChanges
		colCorrections
		colParameters
		colMade // in nanoseconds, unlike the other times
	)
	const maxCorrections = 1000

	err := d.read(ctx, query, func(s *sqlite3.Stmt) {
		rowID := s.ColumnInt64(colRowID)
		r, ok := shared[rowID]
		if !ok {
			r = AssociationReport{
				Version:     uint32(s.ColumnInt64(colVersion)),
				Revision:    HostText(s.ColumnText(colRevision)),
				Status:      KnownStatus(fleet.SyncStatus(s.ColumnText(colStatus))),
				Reason:      HostText(s.ColumnText(colReason)),
				Changes:     HostText(s.ColumnText(colChanges)),
				Corrections: int(min(max(s.ColumnInt64(colCorrections), 0), maxCorrections)),
				Parameters:  s.ColumnText(colParameters),
			}
			shared[rowID] = r
		}

		r.Since = instantOf(s.ColumnInt64(colSince))
		r.LastCorrected = instantOf(s.ColumnInt64(colLastCorrected))
		r.Captured = instantOf(s.ColumnInt64(colMade) / int64(time.Second))
		reports[fleet.NodeID(s.ColumnText(colNode))] = r
	}, name)
	return reports, err
}

// read runs a statement on the index. If that finds the index damaged, it rebuilds it and tries again.
func (d *DB) read(ctx context.Context, sql string, row func(*sqlite3.Stmt), args ...any) error {
	return d.withOpenIndex(ctx, func() error {
		each := func(s *sqlite3.Stmt) error {
			row(s)
			return nil
		}
		err := d.index.db.run(sql, each, args...)
		if !isCorrupt(err) {
			return err
		}
		if err := d.rebuild(context.WithoutCancel(ctx), err); err != nil {
			return err
		}
		return d.index.db.run(sql, each, args...)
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
