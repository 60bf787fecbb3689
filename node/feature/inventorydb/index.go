package inventorydb

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/feature/inventory"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/inventoryspec"
	"fleet/raftfsm/state"
)

// indexVersion is the schema version. An index with a different version is rebuilt.
const indexVersion = 1

// index is the database that queries run against. Each type has two tables:
//
//	row_application   distinct rows, without timestamps, which differ by host
//	has_application   host, row, first day, end day (NULL if current), and the timestamps
//
// A host's report has one part for each type, such as its packages. The table "part" has the digest
// of each part that is indexed, so that unchanged ones can be skipped.
type index struct {
	name    string
	db      *database
	tables  map[string]*table // by type
	foreign bool              // it has tables or columns that this release does not know
}

// table describes the two tables of one type.
type table struct {
	inventoryspec.Type

	columns map[string]column // by name in lower case
	shared  []string          // columns of the row_ table, in order
	own     []string          // timestamp columns, in the has_ table
}

type column struct {
	kind inventoryspec.Kind
	at   int // position in shared or own
}

const indexSchema = `
CREATE TABLE host(id INTEGER PRIMARY KEY, node TEXT NOT NULL UNIQUE, made INTEGER NOT NULL, first INTEGER NOT NULL);
CREATE TABLE part(host INTEGER NOT NULL, type TEXT NOT NULL, digest BLOB NOT NULL, captured INTEGER NOT NULL, problem TEXT NOT NULL,
	PRIMARY KEY(host, type)) WITHOUT ROWID;
CREATE TABLE type(name TEXT PRIMARY KEY, "table" TEXT NOT NULL, attributes TEXT NOT NULL);`

// addedSchema has the tables that were added without a new indexVersion. Older
// releases ignore them, so they can still read the index after a rollback.
const addedSchema = seenSchema + undoSchema

const customPrefix = "Custom:"

// maxCustom limits the number of custom types in the fleet.
const maxCustom = 200

func createIndex(name string) (*index, error) {
	db, err := openDatabase(context.Background(), name, toCreate)
	if err != nil {
		return nil, err
	}

	x := &index{name: name, db: db, tables: map[string]*table{}}
	err = db.atomically(func() error {
		if err := db.Exec(indexSchema + addedSchema + fmt.Sprintf("PRAGMA user_version = %d;", indexVersion)); err != nil {
			return err
		}
		for _, t := range inventoryspec.Types {
			if err := x.addTable(t); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, errors.Join(err, db.close())
	}
	return x, nil
}

// errOtherColumns means that an index is intact, but was written by a release with different columns.
var errOtherColumns = errors.New("the index was written by a release with different columns")

// openIndex opens an index, which must be intact and have this release's columns.
func openIndex(name string) (*index, error) {
	x, err := openAnyIndex(name)
	if err != nil {
		return nil, err
	}
	for _, t := range inventoryspec.Types {
		if has := x.tables[t.Name]; has == nil || attributesOf(has.Type) != attributesOf(t) || x.foreign {
			return nil, errors.Join(errOtherColumns, x.close())
		}
	}
	return x, nil
}

// openAnyIndex opens an intact index from any release. It ignores tables and columns that this
// release does not have.
func openAnyIndex(name string) (*index, error) {
	db, err := openDatabase(context.Background(), name, toWrite)
	if err != nil {
		return nil, err
	}
	x := &index{name: name, db: db, tables: map[string]*table{}}
	if err := x.load(); err != nil {
		return nil, errors.Join(err, db.close())
	}
	return x, nil
}

// verify checks the schema version and the integrity of the file.
func (x *index) verify() error {
	var version int64
	err := x.db.run("PRAGMA user_version", func(s *sqlite3.Stmt) error {
		version = s.ColumnInt64(0)
		return nil
	})
	if err != nil {
		return err
	}
	if version != indexVersion {
		return fmt.Errorf("the index has schema version %d, expected %d", version, indexVersion)
	}

	var integrity string
	err = x.db.run("PRAGMA quick_check(1)", func(s *sqlite3.Stmt) error {
		integrity = s.ColumnText(0)
		return nil
	})
	if err != nil {
		return err
	}
	if integrity != "ok" {
		return fmt.Errorf("the index is corrupt: %s", integrity)
	}
	return nil
}

// load verifies the file, and reads its types into x.tables.
func (x *index) load() error {
	if err := x.verify(); err != nil {
		return err
	}
	if err := x.db.Exec(addedSchema); err != nil {
		return err
	}
	return x.db.run(`SELECT name, "table", attributes FROM type`, func(s *sqlite3.Stmt) error {
		stored := inventoryspec.Type{Name: s.ColumnText(0), Table: s.ColumnText(1)}
		for name := range strings.FieldsFuncSeq(s.ColumnText(2), func(r rune) bool { return r == '\n' }) {
			stored.Attributes = append(stored.Attributes, inventoryspec.Attribute{Name: name})
		}
		x.loadType(stored)
		return nil
	})
}

// loadType adds a type from the file to x.tables. It leaves out what this release does not
// know, and then sets x.foreign.
func (x *index) loadType(stored inventoryspec.Type) {
	known, builtIn := inventoryspec.TypeNamed(stored.Name)
	if !builtIn {
		if isValidCustom(stored) {
			x.remember(stored)
		} else {
			x.foreign = true
		}
		return
	}

	// The file has only the names of the attributes, so their definitions come from this release.
	var attributes []inventoryspec.Attribute
	for _, a := range stored.Attributes {
		i := slices.IndexFunc(known.Attributes, func(k inventoryspec.Attribute) bool { return k.Name == a.Name })
		if i < 0 {
			x.foreign = true
			continue
		}
		attributes = append(attributes, known.Attributes[i])
	}
	known.Attributes = attributes
	x.remember(known)
}

// isValidCustom checks a custom type from an index file, which can come from another host.
func isValidCustom(t inventoryspec.Type) bool {
	safeName := notInTable.ReplaceAllString(t.Table, "_") == t.Table
	return strings.HasPrefix(t.Name, customPrefix) && safeName && len(t.Attributes) <= inventoryspec.MaxAttributes
}

func (x *index) close() error { return x.db.close() }

func attributesOf(t inventoryspec.Type) string {
	var names []string
	for _, a := range t.Attributes {
		names = append(names, a.Name)
	}
	return strings.Join(names, "\n")
}

// remember adds a type to x.tables, and assigns each attribute to one of its two tables.
func (x *index) remember(t inventoryspec.Type) *table {
	n := &table{Type: t, columns: map[string]column{}}
	for _, a := range t.Attributes {
		list := &n.shared
		if a.Kind == inventoryspec.Moment {
			list = &n.own
		}
		n.columns[strings.ToLower(a.Name)] = column{a.Kind, len(*list)}
		*list = append(*list, a.Name)
	}
	x.tables[t.Name] = n
	return n
}

var notInTable = lazyregexp.New(`[^a-z0-9]+`)

// customTable is "custom_rack_unit" for "Custom:Rack-Unit".
func customTable(typ string) string { return notInTable.ReplaceAllString(strings.ToLower(typ), "_") }

// addTable creates the tables of a type.
func (x *index) addTable(t inventoryspec.Type) error {
	n := x.remember(t)
	var shared, own strings.Builder
	for _, a := range n.Attributes {
		if a.Kind == inventoryspec.Moment {
			fmt.Fprintf(&own, "%s INTEGER, ", sqlite3.QuoteIdentifier(a.Name))
		} else {
			fmt.Fprintf(&shared, ", %s %s", sqlite3.QuoteIdentifier(a.Name), sqlColumnType(a))
		}
	}

	sql := fmt.Sprintf(`
CREATE TABLE "row_%[1]s"("row id" INTEGER PRIMARY KEY, "row hash" BLOB NOT NULL UNIQUE%[2]s);
CREATE TABLE "has_%[1]s"("host id" INTEGER NOT NULL, "row id" INTEGER NOT NULL, "from day" INTEGER NOT NULL, "end day" INTEGER, %[3]s
	PRIMARY KEY("host id", "row id", "from day")) WITHOUT ROWID;
CREATE INDEX "has_%[1]s_row" ON "has_%[1]s"("row id", "end day");`, n.Table, shared.String(), own.String())
	if c, ok := n.columns["name"]; ok && c.kind == inventoryspec.Text {
		sql += fmt.Sprintf(`CREATE INDEX "row_%[1]s_name" ON "row_%[1]s"("Name");`, n.Table)
	}
	if err := x.db.Exec(sql); err != nil {
		delete(x.tables, t.Name)
		return fmt.Errorf("create table %s: %w", n.Table, err)
	}
	return x.db.run("INSERT INTO type VALUES(?, ?, ?)", nil, t.Name, t.Table, attributesOf(t))
}

// sqlColumnType returns the SQL type of a column. Text is case-insensitive, and versions use version
// ordering.
func sqlColumnType(a inventoryspec.Attribute) string {
	switch {
	case a.Kind == inventoryspec.Digits:
		return "INTEGER"
	case strings.HasSuffix(a.Name, "Version") || a.Name == "Release":
		return "TEXT COLLATE VERSION"
	}
	return "TEXT COLLATE NOCASE"
}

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
func (x intake) storePart(p inventoryspec.Part, c inventoryspec.Content, old map[string]fleet.Digest) error {
	before, known := old[p.Type]
	failed := p.Digest.IsZero() && p.Problem != "" && !p.Unsupported()
	if known && failed {
		// The collector has failed since the agent started: keep the last good rows.
		return x.db.run("UPDATE part SET problem = ? WHERE host = ? AND type = ?", nil, p.Problem, x.hostID, p.Type)
	}

	err := x.db.run("INSERT OR REPLACE INTO part VALUES(?, ?, ?, ?, ?)", nil, x.hostID, p.Type, p.Digest[:], p.Captured, p.Problem)
	if err != nil {
		return err
	}
	if known && before == p.Digest {
		return nil
	}
	return x.update(p.Type, c)
}

// update stores the new content of one type.
func (x intake) update(typ string, c inventoryspec.Content) (err error) {
	switch typ {
	case changeType:
		return x.appendChanges(c)
	case summaryType:
		if c, err = x.withPatchGroup(c); err != nil {
			return err
		}
	}
	return x.replace(typ, c)
}

func (x *index) upsertHost(list *inventory.Signed, today day) (id int64, err error) {
	err = x.db.run(`INSERT INTO host(node, made, first) VALUES(?, ?, ?) ON CONFLICT(node) DO UPDATE SET made = excluded.made RETURNING id`,
		func(s *sqlite3.Stmt) error {
			id = s.ColumnInt64(0)
			return nil
		}, string(list.Node), list.Made, today)
	return id, err
}

// hasPart reports whether this version of a report part is already indexed.
func (x *index) hasPart(node fleet.NodeID, p inventoryspec.Part) (same bool, err error) {
	err = x.db.run("SELECT 1 FROM part JOIN host ON id = host WHERE node = ? AND type = ? AND digest = ?", func(*sqlite3.Stmt) error {
		same = true
		return nil
	}, string(node), p.Type, p.Digest[:])
	return same, err
}

// replace replaces the host's rows of one type with those in c. It keeps the history: a new row is
// linked to the host from today, and the link to a row that is no longer reported ends today.
func (x intake) replace(typ string, c inventoryspec.Content) error {
	host := x.hostID
	today := dayOf(x.now)
	t := x.tables[typ]
	if t == nil {
		return nil // a type from a newer release, or beyond maxCustom
	}

	had, err := x.rowsOf(t, host, today)
	if err != nil {
		return err
	}

	// These are sets of row IDs. The undo log gets the difference between before and after.
	before := map[int64]bool{}
	after := map[int64]bool{}
	inserted := map[int64]bool{} // the rows that get a new link below
	for _, link := range had {
		before[link.row] = before[link.row] || !link.ended
	}

	for _, r := range c.Rows {
		shared, own := t.split(c.Attributes, r)
		id, err := x.findOrInsertRow(t, shared)
		if err != nil {
			return err
		}
		after[id] = true

		key := rowKey(id, own)
		link, linked := had[key]
		delete(had, key)
		switch {
		case link.ended: // removed and added again today: undo the removal
			sql := fmt.Sprintf(`UPDATE "has_%s" SET "end day" = NULL WHERE "host id" = ? AND "row id" = ? AND "from day" = ?`, t.Table)
			err = x.db.run(sql, nil, host, id, link.since)
		case !linked:
			inserted[id] = true
			sql := fmt.Sprintf(`INSERT OR REPLACE INTO "has_%s"("host id", "row id", "from day"%s) VALUES(?, ?, ?%s)`,
				t.Table, formatColumns(t.own), placeholders(len(own)))
			err = x.db.run(sql, nil, append([]any{host, id, today}, own...)...)
		}
		if err != nil {
			return err
		}
	}

	// The remaining rows are no longer reported.
	for _, link := range had {
		replacedAbove := link.since == today && inserted[link.row] // only its times changed
		if link.ended || replacedAbove {
			continue
		}
		if err := x.endLink(t, link, today); err != nil {
			return err
		}
	}
	return x.recordUndo(t, before, after)
}

// endLink records that the host no longer has a row. One that was added today leaves no history.
func (x intake) endLink(t *table, link rowRef, today day) error {
	if link.since == today {
		sql := fmt.Sprintf(`DELETE FROM "has_%s" WHERE "host id" = ?1 AND "row id" = ?2 AND "from day" = ?3`, t.Table)
		return x.db.run(sql, nil, x.hostID, link.row, link.since)
	}
	sql := fmt.Sprintf(`UPDATE "has_%s" SET "end day" = ?4 WHERE "host id" = ?1 AND "row id" = ?2 AND "from day" = ?3`, t.Table)
	return x.db.run(sql, nil, x.hostID, link.row, link.since, today)
}

// extendSchema adds the tables and columns that a custom type needs. It must be called outside
// a transaction, so that the in-memory schema matches the file.
func (x *index) extendSchema(p inventoryspec.Part, c inventoryspec.Content) error {
	if !strings.HasPrefix(p.Type, customPrefix) {
		return nil
	}

	t := x.tables[p.Type]
	if t == nil {
		if len(x.tables) >= len(inventoryspec.Types)+maxCustom {
			return nil
		}
		n := inventoryspec.Type{
			Name:  p.Type,
			Table: customTable(p.Type),
			Help:  "custom table, from a file in the hosts' inventory directory",
		}
		for x.isNameTaken(n.Table) {
			n.Table += "_"
		}
		if err := x.addTable(n); err != nil {
			return err
		}
		t = x.tables[p.Type]
	}

	for _, name := range c.Attributes {
		_, exists := t.columns[strings.ToLower(name)]
		reserved := strings.HasPrefix(strings.ToLower(name), "row ") // for "row id" and "row hash"
		if exists || reserved || len(t.Attributes) >= inventoryspec.MaxAttributes {
			continue
		}

		grown := t.Type
		grown.Attributes = append(slices.Clip(grown.Attributes), inventoryspec.Attribute{Name: name})
		err := x.db.atomically(func() error {
			err := x.db.Exec(fmt.Sprintf(`ALTER TABLE "row_%s" ADD COLUMN %s TEXT COLLATE NOCASE`, t.Table, sqlite3.QuoteIdentifier(name)))
			if err != nil {
				return err
			}
			return x.db.run("UPDATE type SET attributes = ?2 WHERE name = ?1", nil, t.Name, attributesOf(grown))
		})
		if err != nil {
			return err
		}
		t = x.remember(grown)
	}
	return nil
}

func (x *index) isNameTaken(name string) bool {
	for _, t := range x.tables {
		if t.Table == name {
			return true
		}
	}
	return false
}

// rowRef is an entry of a has_ table, which links a host to a shared row.
type rowRef struct {
	row   int64
	since day
	ended bool
}

// rowsOf returns a host's current rows, and those that were removed today, by rowKey.
func (x *index) rowsOf(t *table, host int64, today day) (map[string]rowRef, error) {
	rows := map[string]rowRef{}
	own := make([]any, len(t.own))
	sql := fmt.Sprintf(`SELECT "row id", "from day", "end day"%s FROM "has_%s" WHERE "host id" = ? AND ("end day" IS NULL OR "end day" = ?)`,
		formatColumns(t.own), t.Table)
	const firstOwn = 3 // the column of the first timestamp
	err := x.db.run(sql, func(s *sqlite3.Stmt) error {
		for i := range own {
			own[i] = nil
			if s.ColumnType(firstOwn+i) == sqlite3.INTEGER {
				own[i] = s.ColumnInt64(firstOwn + i)
			}
		}
		h := rowRef{row: s.ColumnInt64(0), since: day(s.ColumnInt64(1)), ended: s.ColumnType(2) != sqlite3.NULL}
		rows[rowKey(h.row, own)] = h
		return nil
	}, host, today)
	return rows, err
}

// formatColumns formats columns as `, "A", "B"`.
func formatColumns(columns []string) string {
	var b strings.Builder
	for _, c := range columns {
		b.WriteString(", " + sqlite3.QuoteIdentifier(c))
	}
	return b.String()
}

func placeholders(n int) string { return strings.Repeat(", ?", n) }

// rowKey identifies a reported row by the ID of its shared values, and its timestamps.
func rowKey(id int64, own []any) string {
	b := strconv.AppendInt(nil, id, 10)
	for _, v := range own {
		b = fmt.Appendf(b, " %v", v)
	}
	return string(b)
}

// split separates a row into shared values and timestamps, both in column order. Unknown
// attributes are dropped.
func (t *table) split(attributes, row []string) (shared, own []any) {
	shared, own = make([]any, len(t.shared)), make([]any, len(t.own))
	for i, a := range attributes {
		c, ok := t.columns[strings.ToLower(a)]
		if !ok || row[i] == "" {
			continue
		}
		if c.kind != inventoryspec.Moment {
			shared[c.at] = row[i]
		} else if at, err := time.Parse(time.RFC3339, row[i]); err == nil {
			own[c.at] = at.Unix()
		}
	}
	return shared, own
}

// findOrInsertRow returns the ID of a shared row, and inserts the row if necessary.
func (x *index) findOrInsertRow(t *table, values []any) (id int64, err error) {
	// NULLs are left out of the hash, so it stays the same when a custom type gains a column.
	h := sha256.New()
	for i, v := range values {
		if text, ok := v.(string); ok {
			var head [8]byte
			binary.BigEndian.PutUint32(head[:], uint32(i))
			binary.BigEndian.PutUint32(head[4:], uint32(len(text)))
			h.Write(head[:])
			h.Write([]byte(text))
		}
	}
	hash := h.Sum(nil)[:16]

	take := func(s *sqlite3.Stmt) error {
		id = s.ColumnInt64(0)
		return nil
	}
	find := fmt.Sprintf(`SELECT "row id" FROM "row_%s" WHERE "row hash" = ?`, t.Table)
	if err := x.db.run(find, take, hash); err != nil {
		return id, err
	}
	if id != 0 {
		return id, nil
	}

	insert := fmt.Sprintf(`INSERT INTO "row_%s"("row hash"%s) VALUES(?%s) RETURNING "row id"`, t.Table, formatColumns(t.shared), placeholders(len(values)))
	err = x.db.run(insert, take, append([]any{hash}, values...)...)
	return id, err
}
