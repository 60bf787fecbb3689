package inventorydb

// This file adds a host's signed inventory report to the index, in one transaction. A report lists one
// part for each type, such as packages, with the digest of its content. The table "part" has the
// digests that are already indexed, so only the parts that have changed are unpacked and stored.

import (
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
	"fleet/raftfsm/state"
)

// ingest updates the index from a host's report.
func (x *index) ingest(list *inventory.Signed, content func(fleet.Digest) ([]byte, error), store *state.Store, now time.Time) error {
	today := dayOf(now)
	if err := x.retryOperators(store, list.Node); err != nil {
		return err
	}

	// The changed parts are unpacked first, because the schema cannot grow inside the transaction.
	contents, err := x.prepareChangedParts(list, content)
	if err != nil {
		return err
	}

	return x.db.atomically(func() error {
		host, err := x.upsertHost(list, today)
		if err != nil {
			return err
		}
		old, err := x.partDigests(host)
		if err != nil {
			return err
		}

		in := intake{index: x, store: store, node: list.Node, hostID: host, now: now, first: len(old) == 0}
		for _, p := range list.Parts {
			if err := in.storePart(p, contents[p.Digest], old); err != nil {
				return err
			}
			delete(old, p.Type)
		}

		// The remaining types are no longer in the report.
		for typ := range old {
			if err := in.update(typ, inventoryspec.Content{}); err != nil {
				return err
			}
			if err := x.db.run("DELETE FROM part WHERE host = ? AND type = ?", nil, host, typ); err != nil {
				return err
			}
		}
		return in.recordDay(list)
	})
}

// prepareChangedParts unpacks the parts of a report that are not indexed yet, and extends the
// schema for them.
func (x *index) prepareChangedParts(list *inventory.Signed, content func(fleet.Digest) ([]byte, error)) (map[fleet.Digest]inventoryspec.Content, error) {
	contents := map[fleet.Digest]inventoryspec.Content{}
	for _, p := range list.Parts {
		if p.Digest.IsZero() {
			continue
		}
		same, err := x.hasPart(list.Node, p)
		if err != nil {
			return nil, err
		}
		if same {
			continue
		}

		packed, err := content(p.Digest)
		if err != nil {
			return nil, err
		}
		c, err := inventoryspec.Unpack(packed)
		if err != nil {
			return nil, err
		}
		contents[p.Digest] = c
		if err := x.extendSchema(p, c); err != nil {
			return nil, err
		}
	}
	return contents, nil
}

// partDigests returns the digests of a host's indexed parts, by type.
func (x *index) partDigests(host int64) (map[string]fleet.Digest, error) {
	digests := map[string]fleet.Digest{}
	err := x.db.run("SELECT type, digest FROM part WHERE host = ?", func(s *sqlite3.Stmt) error {
		var d fleet.Digest
		copy(d[:], s.ColumnRawBlob(1))
		digests[s.ColumnText(0)] = d
		return nil
	}, host)
	return digests, err
}

// intake holds the state for indexing one host's report.
type intake struct {
	*index
	store  *state.Store
	node   fleet.NodeID
	hostID int64
	now    time.Time
	first  bool // the host has not reported before
}

// storePart records one part of the report, and stores c unless old has the same digest.
func (in intake) storePart(p inventoryspec.Part, c inventoryspec.Content, old map[string]fleet.Digest) error {
	before, known := old[p.Type]
	failed := p.Digest.IsZero() && p.Problem != "" && !p.Unsupported()
	if known && failed {
		// The collector has failed since the agent started: keep the last good rows.
		return in.db.run("UPDATE part SET problem = ? WHERE host = ? AND type = ?", nil, p.Problem, in.hostID, p.Type)
	}

	err := in.db.run("INSERT OR REPLACE INTO part VALUES(?, ?, ?, ?, ?)", nil, in.hostID, p.Type, p.Digest[:], p.Captured, p.Problem)
	if err != nil {
		return err
	}
	if known && before == p.Digest {
		return nil
	}
	return in.update(p.Type, c)
}

// update stores the new content of one type.
func (in intake) update(typ string, c inventoryspec.Content) (err error) {
	switch typ {
	case changeType:
		return in.appendChanges(c)
	case summaryType:
		if c, err = in.withPatchGroup(c); err != nil {
			return err
		}
	}
	return in.replace(typ, c)
}

func (x *index) upsertHost(list *inventory.Signed, today day) (id int64, err error) {
	const upsert = `INSERT INTO host(node, made, first) VALUES(?, ?, ?)
		ON CONFLICT(node) DO UPDATE SET made = excluded.made
		RETURNING id`
	readID := func(s *sqlite3.Stmt) error {
		id = s.ColumnInt64(0)
		return nil
	}
	err = x.db.run(upsert, readID, string(list.Node), list.Made, today)
	return id, err
}

// hasReport reports whether a report is already indexed.
func (x *index) hasReport(list *inventory.Signed) (found bool, err error) {
	err = x.db.run("SELECT 1 FROM host WHERE node = ? AND made = ?", func(*sqlite3.Stmt) error {
		found = true
		return nil
	}, string(list.Node), list.Made)
	if !found || err != nil {
		return false, err
	}

	// An import from another release keeps the time of a report, but invalidates some of its parts.
	for _, p := range list.Parts {
		if p.Digest.IsZero() {
			continue
		}
		if same, err := x.hasPart(list.Node, p); !same || err != nil {
			return false, err
		}
	}
	return true, nil
}

// hasPart reports whether this version of a report part is already indexed.
func (x *index) hasPart(node fleet.NodeID, p inventoryspec.Part) (same bool, err error) {
	const query = `SELECT 1 FROM part JOIN host ON id = host
		WHERE node = ? AND type = ? AND digest = ?`
	err = x.db.run(query, func(*sqlite3.Stmt) error {
		same = true
		return nil
	}, string(node), p.Type, p.Digest[:])
	return same, err
}
