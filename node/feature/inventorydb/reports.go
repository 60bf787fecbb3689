package inventorydb

import (
	"context"
	"errors"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/feature/inventory"
	"fleet/node/fleet"
)

// reports stores each host's newest signed report, and the contents that the reports reference.
type reports struct{ db *database }

const reportsSchema = `
CREATE TABLE IF NOT EXISTS list(n INTEGER PRIMARY KEY AUTOINCREMENT, node TEXT NOT NULL UNIQUE, raw BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS part(node TEXT NOT NULL, content BLOB NOT NULL, PRIMARY KEY(content, node)) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS part_node ON part(node);
CREATE TABLE IF NOT EXISTS content(digest BLOB PRIMARY KEY, packed BLOB NOT NULL);`

func openReports(name string) (*reports, error) {
	db, err := openDatabase(context.Background(), name, toCreate)
	if err != nil {
		return nil, err
	}
	if err := db.Exec(reportsSchema); err != nil {
		return nil, errors.Join(err, db.close())
	}
	return &reports{db}, nil
}

func (r *reports) close() error { return r.db.close() }

// put replaces a host's previous report.
func (r *reports) put(list *inventory.Signed, contents map[fleet.Digest][]byte) error {
	node := string(list.Node)
	return r.db.atomically(func() error {
		if err := r.db.run("INSERT OR REPLACE INTO list(node, raw) VALUES(?, ?)", nil, node, list.Raw); err != nil {
			return err
		}

		oldDigests, err := r.deleteParts(node)
		if err != nil {
			return err
		}
		for _, p := range list.Parts {
			if err := r.insertPart(node, p.Digest, contents); err != nil {
				return err
			}
		}
		return r.deleteUnreferenced(oldDigests)
	})
}

// deleteParts removes a host's references to contents, and returns the digests that they named.
func (r *reports) deleteParts(node string) (digests [][]byte, err error) {
	collect := func(s *sqlite3.Stmt) error {
		digests = append(digests, s.ColumnBlob(0, nil))
		return nil
	}
	if err := r.db.run("SELECT content FROM part WHERE node = ?", collect, node); err != nil {
		return nil, err
	}
	if err := r.db.run("DELETE FROM part WHERE node = ?", nil, node); err != nil {
		return nil, err
	}
	return digests, nil
}

// insertPart makes a host refer to a content, which must be in contents or already stored.
func (r *reports) insertPart(node string, digest fleet.Digest, contents map[fleet.Digest][]byte) error {
	if digest.IsZero() {
		return nil
	}
	if err := r.db.run("INSERT OR IGNORE INTO part(node, content) VALUES(?, ?)", nil, node, digest[:]); err != nil {
		return err
	}

	if packed, ok := contents[digest]; ok {
		return r.db.run("INSERT OR IGNORE INTO content VALUES(?, ?)", nil, digest[:], packed)
	}
	if !r.has(digest) { // the other host's report that referenced it has since been replaced
		return fleet.Errorf(fleet.Unavailable, "inventory content %s was deleted concurrently", digest)
	}
	return nil
}

// deleteUnreferenced deletes those of the contents that no host refers to. Hosts share contents.
func (r *reports) deleteUnreferenced(digests [][]byte) error {
	const query = "DELETE FROM content WHERE digest = ?1 AND NOT EXISTS (SELECT 1 FROM part WHERE content = ?1)"
	for _, digest := range digests {
		if err := r.db.run(query, nil, digest); err != nil {
			return err
		}
	}
	return nil
}

// has reports whether the content with this digest is stored.
func (r *reports) has(digest fleet.Digest) (found bool) {
	err := r.db.run("SELECT 1 FROM content WHERE digest = ?", func(*sqlite3.Stmt) error {
		found = true
		return nil
	}, digest[:])
	return found && err == nil
}

// content returns the packed content for a digest, or a NotFound error.
func (r *reports) content(digest fleet.Digest) (packed []byte, err error) {
	err = r.db.run("SELECT packed FROM content WHERE digest = ?", func(s *sqlite3.Stmt) error {
		packed = s.ColumnBlob(0, nil)
		return nil
	}, digest[:])
	if err == nil && packed == nil {
		err = fleet.Errorf(fleet.NotFound, "inventory content %s not found", digest)
	}
	return packed, err
}

// forEachAfter calls fn for the reports after sequence number n, in order of arrival.
func (r *reports) forEachAfter(n int64, limit int, fn func(n int64, node fleet.NodeID, raw []byte)) error {
	return r.db.run("SELECT n, node, raw FROM list WHERE n > ? ORDER BY n LIMIT ?", func(s *sqlite3.Stmt) error {
		fn(s.ColumnInt64(0), fleet.NodeID(s.ColumnText(1)), s.ColumnBlob(2, nil))
		return nil
	}, n, int64(limit))
}

// newest returns the highest sequence number, or 0 if there is no report.
func (r *reports) newest() (n int64, err error) {
	err = r.db.run("SELECT coalesce(max(n), 0) FROM list", func(s *sqlite3.Stmt) error {
		n = s.ColumnInt64(0)
		return nil
	})
	return n, err
}

// each calls fn with each host's report.
func (r *reports) each(ctx context.Context, fn func(*inventory.Signed) error) error {
	return r.db.run("SELECT raw FROM list ORDER BY node", func(s *sqlite3.Stmt) error {
		list, err := inventory.ParseReport(s.ColumnBlob(0, nil))
		if err == nil {
			err = fn(list)
		}
		return errors.Join(err, ctx.Err())
	})
}
