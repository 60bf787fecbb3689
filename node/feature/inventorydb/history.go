package inventorydb

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/inventoryspec"
)

// Each voter builds its own index, an SQLite database with the inventory of each day, from the
// reports that hosts send. A report has only the present. A voter that is new or has lost its files
// therefore downloads the past from the leader, in chunks, from one of the dated backup copies that
// every voter keeps of its index.
//
// That history is only as trustworthy as the leader, whereas current reports are signed by their hosts.

// firstDay returns the earliest day in the index, or today if the index is empty.
func (d *DB) firstDay() (first day, err error) {
	first = dayOf(d.host.Stamp())
	err = d.index.db.run("SELECT first FROM host ORDER BY first LIMIT 1", func(s *sqlite3.Stmt) error {
		first = min(first, day(s.ColumnInt64(0)))
		return nil
	})
	return first, err
}

// readCopyChunk fills resp with a chunk of the newest index copy, if the history starts
// earlier than before.
func (d *DB) readCopyChunk(before day, offset int64, resp *rpc.InventoriesResponse) error {
	first, err := d.firstDay()
	if err != nil {
		return err
	}
	copies := d.copies()
	if first >= before || len(copies) == 0 {
		return nil // resp.Copy stays 0, which tells the caller that there is nothing to download
	}
	newest := copies[0]

	file, err := os.Open(newest)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // read only
	info, err := file.Stat()
	if err != nil {
		return err
	}

	resp.Size = info.Size()
	// The file's name has the day of the copy.
	if _, err := fmt.Sscanf(filepath.Base(newest), copyPattern, &resp.Copy); err != nil {
		return err
	}
	resp.Piece = make([]byte, max(0, min(rpc.MaxInventory, resp.Size-offset)))
	_, err = file.ReadAt(resp.Piece, offset)
	return err
}

// importLeaderHistory imports the leader's history, if it goes back further than this host's.
func (d *DB) importLeaderHistory(ctx context.Context, leader fleet.NodeID) error {
	var first day
	var name string
	err := d.withOpenIndex(ctx, func() (err error) {
		name = filepath.Join(d.dir, "other.db")
		first, err = d.firstDay()
		return errors.Join(err, remove(name)) // an interrupted download may have left the file
	})
	if err != nil {
		return err
	}
	oldestKept := dayOf(d.host.Stamp()) - keepDays
	if first <= oldestKept+7 { // older history expires within a week anyway
		return nil
	}

	file, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	size, err := d.fetchCopy(ctx, leader, first, file)
	err = errors.Join(err, file.Close())
	if err == nil && size > 0 {
		err = d.withOpenIndex(ctx, func() error { return d.importHistory(ctx, name) })
	}
	return errors.Join(err, remove(name))
}

// fetchCopy downloads the leader's index copy. It returns 0 if the copy has no older history,
// or is too large.
func (d *DB) fetchCopy(ctx context.Context, leader fleet.NodeID, before day, to io.WriterAt) (size int64, err error) {
	used := d.Used()
	diskLimit := min(d.host.Disk().Quarter(), d.host.Disk().Half(used))
	room := (diskLimit - used) / 3 // the import temporarily needs three copies

	var copyDay int64 // detects a new copy during the download
	for at := int64(0); ; {
		resp, err := d.callLeader(ctx, leader, &rpc.InventoriesRequest{Before: int64(before), Offset: at})
		switch {
		case err != nil:
			return 0, err
		case resp.Copy == 0: // the leader has no older history
			return 0, nil
		case resp.Size > room:
			d.host.Log("facts").Warn("not enough disk space for the leader's inventory history", "bytes", resp.Size, "room", room)
			return 0, nil
		case copyDay != 0 && resp.Copy != copyDay, len(resp.Piece) == 0:
			return 0, fleet.Errorf(fleet.Unavailable, "download of the inventory index for day %d ended early, at %d of %d bytes", resp.Copy, at, resp.Size)
		}

		copyDay = resp.Copy
		if _, err := to.WriteAt(resp.Piece, at); err != nil {
			return 0, err
		}
		at += int64(len(resp.Piece))
		if at >= resp.Size {
			return at, nil
		}
	}
}

// importHistory replaces the history with that of an index from another host or release. An
// unreadable index changes nothing. The caller holds mu.
func (d *DB) importHistory(ctx context.Context, name string) error {
	imported := filepath.Join(d.dir, "half.db") // a temporary name, until it is complete
	if err := remove(imported); err != nil {
		return err
	}
	if err := copyRows(name, imported); err != nil {
		d.host.Log("facts").Warn("cannot import inventory history", "file", name, "err", err)
		return remove(imported)
	}

	// A rebuild starts from a backup copy and adds the current reports, so make this the only copy.
	for _, old := range d.copies() {
		if err := remove(old); err != nil {
			return err
		}
	}
	if err := os.Rename(imported, d.copyName(dayOf(d.host.Stamp()))); err != nil {
		return err
	}
	return d.rebuild(ctx, errors.New("imported history from another index"))
}

// copyRows creates a new index with the rows of another. It copies only rows, because the
// source file is untrusted.
func copyRows(from, to string) error {
	other, err := openAnyIndex(from)
	if err != nil {
		return err
	}
	x, err := createIndex(to)
	if err == nil {
		err = errors.Join(x.importRows(other), x.close())
	}
	return errors.Join(err, other.close())
}

func (x *index) importRows(other *index) error {
	if err := x.db.run("ATTACH ? AS other", nil, "file:"+escapePath(other.name)+"?mode=ro"); err != nil {
		return err
	}

	return x.db.atomically(func() error {
		for _, t := range other.tables {
			if x.tables[t.Name] == nil { // a custom type
				if err := x.addTable(t.Type); err != nil {
					return err
				}
			}
			columnsOf := map[string]string{
				"row_" + t.Table: `"row id", "row hash"` + formatColumns(t.shared),
				"has_" + t.Table: `"host id", "row id", "from day", "end day"` + formatColumns(t.own),
			}
			for table, columns := range columnsOf {
				if err := x.db.Exec(fmt.Sprintf(`INSERT INTO main."%[1]s"(%[2]s) SELECT %[2]s FROM other."%[1]s"`, table, columns)); err != nil {
					return err
				}
			}
		}

		err := x.db.Exec(`INSERT INTO main.host SELECT id, node, made, first FROM other.host;
INSERT INTO main.part SELECT host, type, digest, captured, problem FROM other.part;
INSERT INTO main.seen SELECT day, host, made, gaps FROM other.seen;
INSERT INTO main.undo SELECT type, host, row, at, had FROM other.undo`)
		if err != nil {
			return err
		}
		return x.invalidateChangedTypes(other)
	})
}

// invalidateChangedTypes handles the types that have different attributes in the other index. The
// release that wrote it has dropped values that this release needs.
func (x *index) invalidateChangedTypes(other *index) error {
	for _, t := range inventoryspec.Types {
		theirs := other.tables[t.Name]
		sameColumns := theirs != nil && attributesOf(theirs.Type) == attributesOf(t)
		if sameColumns {
			continue
		}

		// No report has this digest, so the reports are indexed again. No row has a random hash, so
		// the incomplete rows are not reused for them.
		digestErr := x.db.run("UPDATE main.part SET digest = x'ff' WHERE type = ?", nil, t.Name)
		hashErr := x.db.Exec(fmt.Sprintf(`UPDATE main."row_%s" SET "row hash" = randomblob(16)`, t.Table))
		if err := errors.Join(digestErr, hashErr); err != nil {
			return err
		}
	}
	return nil
}
