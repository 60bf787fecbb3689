package inventorydb

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/inventoryspec"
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

// extendSchema adds the tables and columns that a custom type needs. It must be called outside
// a transaction, so that the in-memory schema matches the file.
func (x *index) extendSchema(p inventoryspec.Part, c inventoryspec.Content) error {
	if !strings.HasPrefix(p.Type, customPrefix) {
		return nil
	}

	if x.tables[p.Type] == nil {
		if len(x.tables) >= len(inventoryspec.Types)+maxCustom {
			return nil // the rows of this type are not indexed
		}
		if err := x.addCustomTable(p.Type); err != nil {
			return err
		}
	}

	for _, name := range c.Attributes {
		if err := x.addCustomColumn(p.Type, name); err != nil {
			return err
		}
	}
	return nil
}

// addCustomTable creates the tables of a custom type, without any attributes.
func (x *index) addCustomTable(typ string) error {
	t := inventoryspec.Type{
		Name:  typ,
		Table: customTable(typ),
		Help:  "custom table, from a file in the hosts' inventory directory",
	}
	for x.isNameTaken(t.Table) { // types can differ only in case or punctuation
		t.Table += "_"
	}

	// Tables that a full disk left incomplete could never be created again.
	return x.db.atomically(func() error { return x.addTable(t) })
}

// addCustomColumn adds an attribute to a custom type, unless it exists or is not allowed.
func (x *index) addCustomColumn(typ, name string) error {
	t := x.tables[typ]
	_, exists := t.columns[strings.ToLower(name)]
	reserved := strings.HasPrefix(strings.ToLower(name), "row ") // for "row id" and "row hash"
	if exists || reserved || len(t.Attributes) >= inventoryspec.MaxAttributes {
		return nil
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
	x.remember(grown)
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
