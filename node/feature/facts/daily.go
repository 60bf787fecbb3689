package facts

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

// Lists say what is so now. What was so is in the index alone: once a day, before the
// first change, it is copied, and a damaged one begins anew from the copy.

// keepDays is how long it is known what was so, if it fits into its share of the disk.
const keepDays = 366

const copyPattern = "index-%06d.db"

func (f *Facts) copyName(d day) string { return filepath.Join(f.dir, fmt.Sprintf(copyPattern, d)) }

// copies are the copies of the index, newest first.
func (f *Facts) copies() []string {
	all, _ := filepath.Glob(filepath.Join(f.dir, "index-*.db")) // the pattern is well formed
	slices.Sort(all)
	slices.Reverse(all)
	return all
}

// daily does what is due once a day. The caller holds mu.
func (f *Facts) daily(ctx context.Context) error {
	today := dayOf(f.host.Stamp())
	if f.tidied == today {
		return nil
	}
	old := f.copies()
	if slices.Contains(old, f.copyName(today)) {
		f.tidied = today
		return nil
	}
	store := f.host.Store()
	gone := func(node fleet.NodeID) bool { return store.Node(node) == nil && store.Removal(node) != nil }
	since := today - keepDays
	used := f.Used()
	full := used > f.host.Disk().Quarter() && f.cut != today
	if full {
		f.cut = today
		first, err := f.firstDay()
		if err != nil {
			return err
		}
		since = max(since, today-(today-first)/2)
		f.host.Log("facts").Warn("half of what is known of the past is forgotten, for room on the disk", "bytes", used, "days", int64(today-since))
	}
	if err := errors.Join(f.reports.forget(gone), f.index.tidy(gone, today, since)); err != nil {
		return err
	}
	half := filepath.Join(f.dir, "half.db")
	if err := remove(half); err != nil {
		return err
	}
	if err := f.index.db.run("VACUUM INTO ?", nil, half); err != nil {
		return err
	}
	if err := os.Rename(half, f.copyName(today)); err != nil {
		return err
	}
	for _, name := range old {
		if err := remove(name); err != nil {
			return err
		}
	}
	f.tidied = today
	if full { // the copy is as small as can be
		return f.rebuild(context.WithoutCancel(ctx), errors.New("it takes too much room"))
	}
	return nil
}

// restore makes the index of the newest copy that is whole; nil if there is none.
func (f *Facts) restore(ctx context.Context) *index {
	for _, name := range f.copies() {
		var x *index
		err := copyRows(name, f.indexFile())
		if err == nil {
			x, err = openIndex(f.indexFile())
		}
		if err == nil && ctx.Err() == nil {
			return x
		}
		f.host.Log("facts").Warn("a copy of the index cannot be used", "file", name, "err", err)
		if err := errors.Join(remove(name), remove(f.indexFile())); err != nil {
			f.host.Log("facts").Warn("not removed", "err", err)
		}
	}
	return nil
}

// forget drops the lists of hosts that are of the fleet no more.
func (r *reports) forget(gone func(fleet.NodeID) bool) error {
	var nodes []string
	err := r.db.run("SELECT node FROM list", func(s *sqlite3.Stmt) error {
		if node := s.ColumnText(0); gone(fleet.NodeID(node)) {
			nodes = append(nodes, node)
		}
		return nil
	})
	if err != nil || len(nodes) == 0 {
		return err
	}
	return r.db.atomically(func() error {
		for _, node := range nodes {
			if err := errors.Join(r.db.run("DELETE FROM list WHERE node = ?", nil, node), r.db.run("DELETE FROM part WHERE node = ?", nil, node)); err != nil {
				return err
			}
		}
		return r.db.run("DELETE FROM content WHERE digest NOT IN (SELECT content FROM part)", nil)
	})
}

// tidy ends the rows of hosts that are gone, and drops what ended before a day: of the
// time before, nothing is known any more.
func (x *index) tidy(gone func(fleet.NodeID) bool, today, since day) error {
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
	return x.db.atomically(func() error {
		err := errors.Join(
			x.db.run(`DELETE FROM has_patch_change WHERE "from day" < ?`, nil, today-keepDays),
			x.db.run("DELETE FROM undo WHERE at < ?", nil, int64(today)*int64(24*time.Hour)-int64(maxRewind)),
			// One expired day stays, to show that the days after it were recorded.
			x.db.run("DELETE FROM seen WHERE day < (SELECT max(day) FROM seen WHERE day <= ?)", nil, since))
		if err != nil {
			return err
		}
		for _, t := range x.tables {
			for _, host := range hosts {
				if t.Table == changeTable {
					break // the log outlives a host's membership
				}
				if err := x.db.run(fmt.Sprintf(`UPDATE "has_%s" SET "end day" = ? WHERE "host id" = ? AND "end day" IS NULL`, t.Table), nil, today, host); err != nil {
					return err
				}
			}
			err := x.db.run(fmt.Sprintf(`DELETE FROM "has_%s" WHERE "end day" < ?`, t.Table), nil, since)
			if err == nil {
				err = x.db.run(fmt.Sprintf(`DELETE FROM "row_%[1]s" WHERE "row id" NOT IN (SELECT "row id" FROM "has_%[1]s")
AND "row id" NOT IN (SELECT row FROM undo WHERE type = ?)`, t.Table), nil, t.Name)
			}
			if err != nil {
				return err
			}
		}
		return x.db.run("UPDATE host SET first = ?1 WHERE first < ?1", nil, since)
	})
}
