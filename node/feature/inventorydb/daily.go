package inventorydb

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
)

// Reports describe only the current state; history exists only in the index. The index is
// therefore copied once a day, before its first change, and a corrupt index is rebuilt from
// that copy.
//
// For each inventory type, the index has the table row_TYPE, with the distinct rows of all hosts,
// and has_TYPE, which links a host to a row from one day until an end day. The table "undo" logs
// recent changes, and "seen" has the days on which each host reported.

// keepDays is how long history is retained, if it fits in its disk budget.
const keepDays = 366

const copyPattern = "index-%06d.db"

func (d *DB) copyName(last day) string { return filepath.Join(d.dir, fmt.Sprintf(copyPattern, last)) }

// copies returns the paths of the index copies, newest first.
func (d *DB) copies() []string {
	all, _ := filepath.Glob(filepath.Join(d.dir, "index-*.db")) // the pattern is well formed
	slices.Sort(all)
	slices.Reverse(all)
	return all
}

// runDailyMaintenance prunes and copies the index, once a day. The caller holds mu.
func (d *DB) runDailyMaintenance(ctx context.Context) error {
	today := dayOf(d.host.Stamp())
	if d.tidied == today {
		return nil
	}
	old := d.copies()
	if slices.Contains(old, d.copyName(today)) { // the copy is made after pruning, so that is done too
		d.tidied = today
		return nil
	}

	store := d.host.Store()
	gone := func(node fleet.NodeID) bool { return store.Node(node) == nil && store.Removal(node) != nil }
	since := today - keepDays

	// If the inventory exceeds its budget, halve the history. Do so only once a day, even if a later
	// step fails and the maintenance is repeated.
	used := d.Used()
	budget := d.host.Disk().Quarter() // the inventory's share of the node's disk budget
	truncatedToday := d.truncated == today
	mustShrink := used > budget && !truncatedToday
	if mustShrink {
		d.truncated = today
		first, err := d.firstDay()
		if err != nil {
			return err
		}
		daysOfHistory := today - first
		since = max(since, today-daysOfHistory/2)
		d.host.Log("facts").Warn("inventory exceeds its disk budget; dropping the older half of its history", "bytes", used, "days", int64(today-since))
	}

	// The reports and the index are separate databases, so each is pruned even if the other fails.
	reportsErr := d.reports.forget(gone)
	indexErr := d.index.pruneHistory(gone, today, since)
	if err := errors.Join(reportsErr, indexErr); err != nil {
		return err
	}

	if err := d.replaceCopies(old, today); err != nil {
		return err
	}

	d.tidied = today
	if mustShrink { // rebuild from the compacted copy to free the space
		return d.rebuild(context.WithoutCancel(ctx), errors.New("the index exceeds its disk budget"))
	}
	return nil
}

// replaceCopies writes today's copy of the index, and deletes the old ones.
func (d *DB) replaceCopies(old []string, today day) error {
	// The old copies stay until the new one is complete.
	tmp := filepath.Join(d.dir, "half.db")
	if err := remove(tmp); err != nil {
		return err
	}
	if err := d.index.db.run("VACUUM INTO ?", nil, tmp); err != nil {
		return err
	}
	if err := os.Rename(tmp, d.copyName(today)); err != nil {
		return err
	}
	for _, name := range old {
		if err := remove(name); err != nil {
			return err
		}
	}
	return nil
}

// restore creates the index from the newest intact copy. If there is none, the index is empty.
func (d *DB) restore() (*index, error) {
	for _, name := range d.copies() {
		x, err := d.restoreFrom(name)
		if err == nil {
			return x, nil
		}
		if isDiskProblem(err) { // the copy may be intact, and is all that is left of the history
			return nil, errors.Join(err, remove(d.indexFile()))
		}

		d.host.Log("facts").Warn("cannot use a copy of the inventory index", "file", name, "err", err)
		if err := errors.Join(remove(name), remove(d.indexFile())); err != nil {
			d.host.Log("facts").Warn("failed to remove an unusable copy of the inventory index", "err", err)
		}
	}
	return createIndex(d.indexFile())
}

func (d *DB) restoreFrom(name string) (*index, error) {
	if err := copyRows(name, d.indexFile()); err != nil {
		return nil, err
	}
	return openIndex(d.indexFile())
}

// forget deletes the reports of removed hosts.
func (r *reports) forget(gone func(fleet.NodeID) bool) error {
	var nodes []string
	err := r.db.run("SELECT node FROM list", func(s *sqlite3.Stmt) error {
		if node := s.ColumnText(0); gone(fleet.NodeID(node)) {
			nodes = append(nodes, node)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if len(nodes) == 0 {
		return nil
	}

	return r.db.atomically(func() error {
		for _, node := range nodes {
			err := errors.Join(
				r.db.run("DELETE FROM list WHERE node = ?", nil, node),
				r.db.run("DELETE FROM part WHERE node = ?", nil, node))
			if err != nil {
				return err
			}
		}
		return r.db.run("DELETE FROM content WHERE digest NOT IN (SELECT content FROM part)", nil)
	})
}

// pruneHistory sets the end day on the rows of removed hosts, and deletes the history before since.
func (x *index) pruneHistory(gone func(fleet.NodeID) bool, today, since day) error {
	var hosts []int64
	err := x.db.run("SELECT id, node FROM host WHERE id IN (SELECT host FROM part)", func(s *sqlite3.Stmt) error {
		if gone(fleet.NodeID(s.ColumnText(1))) {
			hosts = append(hosts, s.ColumnInt64(0))
		}
		return nil
	})
	if err != nil {
		return err
	}

	startOfToday := int64(today) * int64(24*time.Hour) // in Unix nanoseconds
	return x.db.atomically(func() error {
		err := errors.Join(
			x.db.run(`DELETE FROM has_patch_change WHERE "from day" < ?`, nil, today-keepDays),
			x.db.run("DELETE FROM undo WHERE at < ?", nil, startOfToday-int64(maxRewind)),
			// One expired day stays, to show that the days after it were recorded.
			x.db.run("DELETE FROM seen WHERE day < (SELECT max(day) FROM seen WHERE day <= ?)", nil, since))
		if err != nil {
			return err
		}

		for _, t := range x.tables {
			if err := x.pruneTable(t, hosts, today, since); err != nil {
				return err
			}
		}

		return x.db.run("UPDATE host SET first = ?1 WHERE first < ?1", nil, since)
	})
}

// pruneTable is pruneHistory for one inventory type.
func (x *index) pruneTable(t *table, removedHosts []int64, today, since day) error {
	if t.Table != changeTable { // a removed host's patch changes are kept
		endRows := fmt.Sprintf(`UPDATE "has_%s" SET "end day" = ? WHERE "host id" = ? AND "end day" IS NULL`, t.Table)
		for _, host := range removedHosts {
			if err := x.db.run(endRows, nil, today, host); err != nil {
				return err
			}
		}
	}

	deleteExpiredLinks := fmt.Sprintf(`DELETE FROM "has_%s" WHERE "end day" < ?`, t.Table)
	if err := x.db.run(deleteExpiredLinks, nil, since); err != nil {
		return err
	}

	deleteUnusedRows := fmt.Sprintf(`DELETE FROM "row_%[1]s" WHERE "row id" NOT IN (SELECT "row id" FROM "has_%[1]s")
AND "row id" NOT IN (SELECT row FROM undo WHERE type = ?)`, t.Table)
	return x.db.run(deleteUnusedRows, nil, t.Name)
}

// isDiskProblem reports whether err has a cause outside the database file, such as a full disk.
func isDiskProblem(err error) bool {
	if isCorrupt(err) {
		return false
	}
	return errors.Is(err, sqlite3.FULL) || errors.Is(err, sqlite3.IOERR) || errors.Is(err, sqlite3.CANTOPEN)
}
