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

// Reports do not contain the history from before this host became a quorum member or lost its
// files, so it imports the leader's copy of the index. That history is only as trustworthy as
// the leader, whereas current reports are signed by their hosts.

// firstDay returns the earliest day in the index, or today if the index is empty.
func (f *Facts) firstDay() (first day, err error) {
	first = dayOf(f.host.Stamp())
	err = f.index.db.run("SELECT first FROM host ORDER BY first LIMIT 1", func(s *sqlite3.Stmt) error {
		first = min(first, day(s.ColumnInt64(0)))
		return nil
	})
	return first, err
}

// readCopyChunk fills resp with a chunk of the newest index copy, if the history starts
// earlier than before.
func (f *Facts) readCopyChunk(before day, offset int64, resp *rpc.InventoriesResponse) error {
	first, err := f.firstDay()
	if err != nil {
		return err
	}
	all := f.copies()
	if first >= before || len(all) == 0 {
		return nil
	}

	file, err := os.Open(all[0])
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // read only
	info, err := file.Stat()
	if err != nil {
		return err
	}

	resp.Size = info.Size()
	if _, err := fmt.Sscanf(filepath.Base(all[0]), copyPattern, &resp.Copy); err != nil {
		return err
	}
	resp.Piece = make([]byte, max(0, min(rpc.MaxInventory, resp.Size-offset)))
	_, err = file.ReadAt(resp.Piece, offset)
	return err
}

// inherit imports the leader's history, if it goes back further than this host's.
func (f *Facts) inherit(ctx context.Context, leader fleet.NodeID) error {
	var first day
	var name string
	err := f.use(ctx, func() (err error) {
		name = filepath.Join(f.dir, "other.db")
		first, err = f.firstDay()
		return errors.Join(err, remove(name))
	})
	if err != nil {
		return err
	}
	oldestKept := dayOf(f.host.Stamp()) - keepDays
	if first <= oldestKept+7 { // older history expires within a week anyway
		return nil
	}

	file, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	size, err := f.fetchCopy(ctx, leader, first, file)
	if err = errors.Join(err, file.Close()); err == nil && size > 0 {
		err = f.use(ctx, func() error { return f.importHistory(ctx, name) })
	}
	return errors.Join(err, remove(name))
}

// fetchCopy downloads the leader's index copy. It returns 0 if the copy has no older history,
// or is too large.
func (f *Facts) fetchCopy(ctx context.Context, leader fleet.NodeID, before day, to io.WriterAt) (size int64, err error) {
	used := f.Used()
	room := (min(f.host.Disk().Quarter(), f.host.Disk().Half(used)) - used) / 3 // the import temporarily needs three copies

	var copyDay int64 // detects a new copy during the download
	for at := int64(0); ; {
		resp, err := f.callLeader(ctx, leader, &rpc.InventoriesRequest{Before: int64(before), Offset: at})
		switch {
		case err != nil:
			return 0, err
		case resp.Copy == 0:
			return 0, nil
		case resp.Size > room:
			f.host.Log("facts").Warn("not enough disk space for the leader's inventory history", "bytes", resp.Size, "room", room)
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
func (f *Facts) importHistory(ctx context.Context, name string) error {
	made := filepath.Join(f.dir, "half.db")
	if err := remove(made); err != nil {
		return err
	}
	if err := copyRows(name, made); err != nil {
		f.host.Log("facts").Warn("cannot import inventory history", "file", name, "err", err)
		return remove(made)
	}

	for _, old := range f.copies() {
		if err := remove(old); err != nil {
			return err
		}
	}
	if err := os.Rename(made, f.copyName(dayOf(f.host.Stamp()))); err != nil {
		return err
	}
	return f.rebuild(ctx, errors.New("imported history from another index"))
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
				"row_" + t.Table: `"row id", "row hash"` + names(t.shared),
				"has_" + t.Table: `"host id", "row id", "from day", "end day"` + names(t.own),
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

		for _, t := range inventoryspec.Types {
			theirs := other.tables[t.Name]
			sameColumns := theirs != nil && attributesOf(theirs.Type) == attributesOf(t)
			if sameColumns {
				continue
			}

			// The release that wrote the other index dropped attributes that this release needs.
			// Invalidate the digests so that the reports are indexed again, and the row hashes so that the
			// incomplete rows are not reused.
			digestErr := x.db.run("UPDATE main.part SET digest = x'ff' WHERE type = ?", nil, t.Name)
			hashErr := x.db.Exec(fmt.Sprintf(`UPDATE main."row_%s" SET "row hash" = randomblob(16)`, t.Table))
			if err := errors.Join(digestErr, hashErr); err != nil {
				return err
			}
		}
		return nil
	})
}
