package inventorydb

import (
	"fmt"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
)

// The inventory's history has one state per day, which a query selects with At. To let "inventory
// diff" look back by hours, the index also keeps an undo log of recent changes. A query with Rewind
// starts from the current state, and reverts the changes that were logged after that time.
//
// A row, such as one version of a package, is stored once. The table has_TYPE links it to each host
// that has it, and a link without an "end day" is current. Rewinding only changes these links. For
// example, an upgrade at 10:00 logs that the host lost the old version's row and gained the new one's.
// Rewinding to 09:00 restores the first link, and leaves out the second.

const maxRewind = 48 * time.Hour

// undoSchema defines the undo log. The column "had" is whether the host had the row before the
// change: 1 if it lost the row, and 0 if it gained it.
const undoSchema = `
CREATE TABLE IF NOT EXISTS undo(type TEXT NOT NULL, host INTEGER NOT NULL, row INTEGER NOT NULL, at INTEGER NOT NULL, had INTEGER NOT NULL,
	PRIMARY KEY(type, host, row, at)) WITHOUT ROWID;`

// recordUndo logs the rows that the host has gained or lost, except in its first report.
func (in intake) recordUndo(t *table, before, after map[int64]bool) error {
	if in.first {
		return nil
	}
	const gained, lost = 0, 1 // values of the column "had"
	if err := in.insertUndo(t, after, before, gained); err != nil {
		return err
	}
	return in.insertUndo(t, before, after, lost)
}

// insertUndo logs the IDs that are in rows, but not in except.
func (in intake) insertUndo(t *table, rows, except map[int64]bool, had int64) error {
	for id, present := range rows {
		if !present || except[id] {
			continue
		}
		if err := in.db.run("INSERT OR IGNORE INTO undo VALUES(?, ?, ?, ?, ?)", nil, t.Name, in.hostID, id, in.now.UnixNano(), had); err != nil {
			return err
		}
	}
	return nil
}

// checkRewind rejects a time that the undo log does not cover.
func (q *queryRun) checkRewind(now time.Time) error {
	if q.request.Rewind == 0 {
		return nil
	}
	if q.request.At != "" {
		return fleet.Errorf(fleet.Invalid, "specify At or Rewind, not both")
	}

	to := time.Unix(0, q.request.Rewind.Nanos())
	firstDay, firstTrackedDay, err := q.historyStart()
	if err != nil {
		return err
	}

	// Any history before firstTrackedDay is from an older release, which kept only daily states.
	recordedByOlderRelease := firstDay < firstTrackedDay && dayOf(to) <= firstTrackedDay
	if now.Sub(to) > maxRewind || recordedByOlderRelease {
		return fleet.Errorf(fleet.Invalid, "only daily history is available for %s", to.UTC().Format(time.RFC3339)).WithHint("use At")
	}
	return nil
}

// rewindSubquery returns a subquery to use in place of has_TYPE, with the links of an earlier time.
func rewindSubquery(t *table, to time.Time) string {
	// A link also has the host's own timestamps for the row, but the undo log does not keep them.
	var nullTimes strings.Builder
	for _, name := range t.own {
		nullTimes.WriteString(", NULL AS " + sqlite3.QuoteIdentifier(name))
	}
	isLaterChange := fmt.Sprintf("type = %s AND at > %d", sqlite3.Quote(t.Name), to.UnixNano())

	// A current link existed at that time if it has not changed since.
	unchanged := fmt.Sprintf(`SELECT "host id", "row id", NULL AS "end day"%s FROM "has_%s"
WHERE "end day" IS NULL AND NOT EXISTS (SELECT 1 FROM undo WHERE %s AND host = "host id" AND row = "row id")`,
		nullTimes.String(), t.Table, isLaterChange)

	// A link that has changed since, perhaps several times, existed if its first change was a loss.
	lostSince := fmt.Sprintf(`SELECT host, row, NULL%s FROM undo u
WHERE %s AND had AND at = (SELECT min(at) FROM undo WHERE %s AND host = u.host AND row = u.row)`,
		nullTimes.String(), isLaterChange, isLaterChange)

	return "(" + unchanged + "\nUNION ALL " + lostSince + ")"
}
