package inventorydb

import (
	"fmt"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
)

// The history has one state per day. An undo log of recent changes lets "inventory
// diff" look back by hours.

const maxRewind = 48 * time.Hour

// undo records when a host lost (had = 1) or gained (had = 0) a row.
const undoSchema = `
CREATE TABLE IF NOT EXISTS undo(type TEXT NOT NULL, host INTEGER NOT NULL, row INTEGER NOT NULL, at INTEGER NOT NULL, had INTEGER NOT NULL,
	PRIMARY KEY(type, host, row, at)) WITHOUT ROWID;`

// recordUndo logs the rows that the host has gained or lost, except in its first report.
func (x intake) recordUndo(t *table, before, after map[int64]bool) error {
	if x.first {
		return nil
	}
	const gained, lost = 0, 1 // values of the column "had"
	if err := x.insertUndo(t, after, before, gained); err != nil {
		return err
	}
	return x.insertUndo(t, before, after, lost)
}

// insertUndo logs the IDs that are in rows, but not in except.
func (x intake) insertUndo(t *table, rows, except map[int64]bool, had int64) error {
	for id, present := range rows {
		if !present || except[id] {
			continue
		}
		if err := x.db.run("INSERT OR IGNORE INTO undo VALUES(?, ?, ?, ?, ?)", nil, t.Name, x.hostID, id, x.now.UnixNano(), had); err != nil {
			return err
		}
	}
	return nil
}

// checkRewind rejects a time that the undo log does not cover.
func (a *queryRun) checkRewind(now time.Time) error {
	if a.q.Rewind == 0 {
		return nil
	}
	if a.q.At != "" {
		return fleet.Errorf(fleet.Invalid, "specify At or Rewind, not both")
	}

	to := time.Unix(0, a.q.Rewind.Nanos())
	first, tracked, err := a.historyStart()
	if err != nil {
		return err
	}

	recordedByOlderRelease := first < tracked && dayOf(to) <= tracked
	if now.Sub(to) > maxRewind || recordedByOlderRelease {
		return fleet.Errorf(fleet.Invalid, "only daily history is available for %s", to.UTC().Format(time.RFC3339)).WithHint("use At")
	}
	return nil
}

// rewindSubquery returns a subquery that replaces a table's references with those of an earlier time.
// It selects the current rows that have not changed since then, and the rows whose first change
// since then was a loss. The type's timestamps are NULL, because the undo log does not keep them.
func rewindSubquery(t *table, to time.Time) string {
	var times strings.Builder
	for _, name := range t.own {
		times.WriteString(", NULL AS " + sqlite3.QuoteIdentifier(name))
	}
	later := fmt.Sprintf("type = %s AND at > %d", sqlite3.Quote(t.Name), to.UnixNano())
	return fmt.Sprintf(`(SELECT "host id", "row id", NULL AS "end day"%[1]s FROM "has_%[2]s"
WHERE "end day" IS NULL AND NOT EXISTS (SELECT 1 FROM undo WHERE %[3]s AND host = "host id" AND row = "row id")
UNION ALL SELECT host, row, NULL%[1]s FROM undo u
WHERE %[3]s AND had AND at = (SELECT min(at) FROM undo WHERE %[3]s AND host = u.host AND row = u.row))`, times.String(), t.Table, later)
}
