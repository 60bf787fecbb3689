package inventorydb

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/inventoryspec"
)

// An operator who may read only some hosts can still send arbitrary SQL. Such a query has a Scope.
// It reads views, each of which joins the two tables of an inventory type: row_TYPE has the distinct
// rows of all hosts, and has_TYPE links each host to its rows and holds their timestamps.
//
// A scoped query is confined in two ways.
//
// It can name only the documented views. checkNames enforces that by compiling it in an
// empty database. An authorizer cannot: SQLite does not call it for the columns of a USING
// clause, and reports a CTE exactly as it reports a view.
//
// The views never pass a hidden value to its expressions. A join with the visible hosts is
// not enough, because SQLite can evaluate a condition before the join, and an error would
// reveal the value. So temporary copies with only the visible rows shadow the index's
// tables. The has_ tables are too large to copy, and the views mask their columns instead.
//
// Each query has its own connection, so no scope outlives its query.

// Scope limits what a query can read.
type Scope struct {
	// Host reports whether the caller may read a current or removed host.
	Host func(fleet.NodeID) bool

	// Command reports whether the caller may read who sent a patch command to a host.
	Command func(fleet.NodeID, fleet.CommandID) bool

	// Association reports whether the caller may read an association.
	Association func(name string) bool
}

// A set of hosts counts as few if it has less than one in fewHostsRatio. See shadowRows.
const fewHostsRatio = 8

// visibleHosts is a subquery for the hosts in scope. It is valid after shadowHosts.
const visibleHosts = "(SELECT id FROM temp.host)"

// shadowHosts shadows the table "host" with the visible hosts, and "type" with an empty table
// for confine to fill. It returns the number of visible hosts and of all hosts.
func (q *queryRun) shadowHosts() (visible, total int, err error) {
	ids := []int64{}
	err = q.db.run("SELECT id, node FROM main.host", func(s *sqlite3.Stmt) error {
		total++
		if q.request.Scope.Host(fleet.NodeID(s.ColumnText(1))) {
			ids = append(ids, s.ColumnInt64(0))
		}
		return nil
	})
	if err != nil {
		return 0, 0, err
	}

	list, err := json.Marshal(ids)
	if err != nil {
		return 0, 0, err
	}
	hostErr := q.shadow("host", "id IN (SELECT value FROM json_each(?))", string(list))
	typeErr := q.shadow("type", "false")
	return len(ids), total, errors.Join(hostErr, typeErr)
}

// confine shadows the tables that the query needs, and returns the inventory tables that
// it may use.
func (q *queryRun) confine(tables []*table) (visible []*table, err error) {
	visibleCount, total, err := q.shadowHosts()
	if err != nil {
		return nil, err
	}

	// Copying is expensive, so only the tables that the query may read are shadowed.
	query := strings.ToLower(q.request.Query)
	readsReport := strings.Contains(query, "report")
	for _, t := range tables {
		isCustom := strings.HasPrefix(t.Name, customPrefix)
		needed := mayReadTable(query, t) || (isCustom && readsReport) // the view "report" lists the custom types
		if needed {
			hosts, count := q.hostsToCopy(t, visibleCount)
			few := count < total/fewHostsRatio
			if err := q.shadowRows(t, hosts, few); err != nil {
				return nil, err
			}
		}

		shown, err := q.visibleSchema(t, needed)
		if err != nil {
			return nil, err
		}
		if shown == nil {
			continue
		}
		visible = append(visible, shown)

		const addType = "INSERT INTO temp.type VALUES(?, ?, ?)"
		if err := q.db.run(addType, nil, shown.Name, shown.Table, attributesOf(shown.Type)); err != nil {
			return nil, err
		}
	}

	if readsReport {
		if err := q.shadow("part", "host IN "+q.requestedHosts()); err != nil {
			return nil, err
		}
	}

	mayReadCommand := func(ctx sqlite3.Context, args ...sqlite3.Value) {
		ctx.ResultBool(q.request.Scope.Command(fleet.NodeID(args[0].Text()), fleet.CommandID(args[1].Text())))
	}
	return visible, q.db.CreateFunction("may_read_command", 2, sqlite3.DETERMINISTIC|sqlite3.INNOCUOUS, mayReadCommand)
}

// visibleSchema returns t as the query may see it, or nil to hide it. Built-in types are public.
// But hosts choose the names and columns of custom types, so those could reveal a hidden host's data.
func (q *queryRun) visibleSchema(t *table, rowsAreShadowed bool) (*table, error) {
	if !strings.HasPrefix(t.Name, customPrefix) {
		return t, nil
	}
	if !rowsAreShadowed {
		return nil, nil // the query does not name it
	}
	return q.visiblePart(t)
}

// requestedHosts is like visibleHosts, but leaves out the hosts that the request does not ask about.
func (q *queryRun) requestedHosts() string {
	return "(SELECT id FROM temp.host WHERE " + q.onlyHostsCondition() + ")"
}

// hostsToCopy returns a subquery for the hosts whose rows the copy of t needs, and at most how many
// they are.
func (q *queryRun) hostsToCopy(t *table, visibleCount int) (subquery string, count int) {
	// If the query is limited to some hosts, their rows are enough. The exceptions are the
	// tables from which custom columns and package formats are derived for all visible hosts.
	needsAllVisible := strings.HasPrefix(t.Name, customPrefix) || t.Table == "application"
	if needsAllVisible || len(q.request.Only) == 0 {
		return visibleHosts, visibleCount
	}
	return q.requestedHosts(), min(visibleCount, len(q.request.Only))
}

// mayReadTable reports whether a query, in lowercase, can depend on the rows of a table.
func mayReadTable(query string, t *table) bool {
	if strings.Contains(query, t.Table) {
		return true
	}
	// Patch versions compare by the format of the host's packages: see addCollations.
	return t.Table == "application" && strings.Contains(query, "patch")
}

// shadow copies the selected rows of a table, with its indexes, to a temporary table of
// the same name. Unqualified names then refer to the copy.
func (q *queryRun) shadow(name, where string, args ...any) error {
	// Repeat the original statements, the table's first: "CREATE TABLE host(...)" becomes
	// "CREATE TABLE temp.host(...)".
	const statements = "SELECT sql FROM main.sqlite_schema WHERE tbl_name = ? AND sql IS NOT NULL ORDER BY type = 'index'"
	var schema strings.Builder
	err := q.db.run(statements, func(s *sqlite3.Stmt) error {
		kind, rest, _ := strings.Cut(strings.TrimPrefix(s.ColumnText(0), "CREATE "), " ")
		fmt.Fprintf(&schema, "CREATE %s temp.%s;", kind, rest)
		return nil
	}, name)
	if err != nil {
		return err
	}
	if err := q.db.Exec(schema.String()); err != nil {
		return err
	}

	return q.db.run(fmt.Sprintf(`INSERT INTO temp."%[1]s" SELECT * FROM main."%[1]s" r WHERE %[2]s`, name, where), nil, args...)
}

// shadowRows shadows the shared rows of a type with those that one of the hosts has or had.
func (q *queryRun) shadowRows(t *table, hosts string, few bool) error {
	where := linkedRowsCondition(t, hosts, few)

	// A query of an earlier state also needs the rows that the undo log refers to.
	if q.request.Rewind != 0 {
		undoneRows := "SELECT row FROM undo WHERE type = " + sqlite3.Quote(t.Name) + " AND host IN " + hosts
		where += ` OR "row id" IN (` + undoneRows + ")"
	}

	if t.Table == AssociationTable {
		err := q.db.CreateFunction("may_read_association", 1, sqlite3.DETERMINISTIC, func(ctx sqlite3.Context, args ...sqlite3.Value) {
			ctx.ResultBool(q.request.Scope.Association(args[0].Text()))
		})
		if err != nil {
			return err
		}
		where = "(" + where + ") AND may_read_association(Name)"
	}
	return q.shadow("row_"+t.Table, where)
}

// linkedRowsCondition returns the SQL condition that a row r of t belongs to one of the hosts.
func linkedRowsCondition(t *table, hosts string, few bool) string {
	links := `"has_` + t.Table + `"`

	// If the hosts are few, it is faster to start from them than from the rows.
	if few {
		return `"row id" IN (SELECT "row id" FROM ` + links + ` WHERE "host id" IN ` + hosts + ")"
	}

	// Two hints make SQLite search by row, and stop at its first link. A unary plus keeps it from
	// using an index for that term, and the OFFSET keeps it from turning the subquery into a join.
	return `EXISTS (
		SELECT 1 FROM ` + links + ` h
		WHERE h."row id" = r."row id" AND +h."host id" IN ` + hosts + `
		LIMIT 1 OFFSET 0)`
}

// visiblePart returns a custom table with only the columns in which a visible host has a
// value, or nil if no visible host has reported the type. Its rows must be shadowed.
func (q *queryRun) visiblePart(t *table) (visible *table, err error) {
	var counts strings.Builder
	for _, attribute := range t.Attributes {
		fmt.Fprintf(&counts, ", count(%s)", sqlite3.QuoteIdentifier(attribute.Name))
	}

	// The first column is whether a visible host has reported the type, even without rows. Each
	// further column counts the values of one attribute.
	const isReported = "count(*) OR EXISTS (SELECT 1 FROM main.part WHERE type = ? AND host IN " + visibleHosts + ")"
	query := "SELECT " + isReported + counts.String() + ` FROM temp."row_` + t.Table + `"`
	err = q.db.run(query, func(s *sqlite3.Stmt) error {
		if reported := s.ColumnBool(0); !reported {
			return nil
		}
		visible = &table{Type: inventoryspec.Type{Name: t.Name, Table: t.Table}}
		for i, attribute := range t.Attributes {
			if s.ColumnBool(i + 1) {
				visible.Attributes = append(visible.Attributes, attribute)
			}
		}
		return nil
	}, t.Name)
	return visible, err
}

// maskedColumnSQL returns the expression for a view's column, which is NULL where the scope hides it.
// In the view, h is the has_ table, r the row_ table and n the host. Timestamps (kind Moment) need a
// mask because they come from h, which is not shadowed.
func (q *queryRun) maskedColumnSQL(t *table, attribute inventoryspec.Attribute, value string) string {
	const (
		hostIsVisible        = `+h."host id" IN ` + visibleHosts
		associationIsVisible = `+h."row id" IN (SELECT "row id" FROM temp.row_association)`

		// The join conditions are repeated, because SQLite can evaluate a column before it applies them.
		isJoined         = `r."row id" = h."row id" AND n.host = h."host id"`
		commandIsVisible = isJoined + " AND may_read_command(n.node_id, r.ExecutionId)"
	)
	onlyIf := func(condition string) string { return "CASE WHEN " + condition + " THEN " + value + " END" }

	switch {
	case q.request.Scope == nil:
		return value
	case attribute.Kind == inventoryspec.Moment && t.Table == AssociationTable:
		return onlyIf(hostIsVisible + " AND " + associationIsVisible)
	case attribute.Kind == inventoryspec.Moment:
		return onlyIf(hostIsVisible)
	case t.Table == changeTable && attribute.Name == "Operator":
		return "CAST(" + onlyIf(commandIsVisible) + " AS TEXT) COLLATE NOCASE"
	}
	return value
}

// prepareStubViews prepares empty stand-ins for the views that a scoped query may name.
func (q *queryRun) prepareStubViews(tables []*table) error {
	views := []string{"node", "report"}
	query := strings.ToLower(q.request.Query)
	for _, t := range tables {
		if strings.Contains(query, t.Table) {
			views = append(views, t.Table)
		}
	}
	if q.exposure != nil {
		views = append(views, cveTable)
	}

	var schema strings.Builder
	for _, view := range views {
		s, _, err := q.db.Prepare(`SELECT * FROM temp."` + view + `"`)
		if err != nil {
			return err
		}
		var columns []string
		for i := range s.ColumnCount() {
			columns = append(columns, "NULL AS "+sqlite3.QuoteIdentifier(s.ColumnName(i)))
		}
		_ = s.Close() // it never ran
		fmt.Fprintf(&schema, `CREATE TEMP VIEW "%s" AS SELECT %s;`, view, strings.Join(columns, ", "))
	}
	q.emptyViews = schema.String()
	return nil
}

// systemTables matches the tables that describe a database and exist even in an empty one.
// No quoting can split a name, so it is enough to search the text.
var systemTables = lazyregexp.New(`(?i)sqlite_(temp_)?(master|schema)|pragma_`)

// checkNames returns an error unless sql is a SELECT that names only the documented views.
// The error does not depend on what else the index contains.
func (q *queryRun) checkNames(ctx context.Context, sql string) error {
	if name := systemTables.FindString(sql); name != "" {
		return fleet.Errorf(fleet.Invalid, "the query contains %q: SQLite's system tables require permission to read all hosts", name).
			WithHint("list the tables and columns with: fleet query --schema")
	}

	db, err := openDatabase(sqlite3.WithMaxMemory(ctx, queryMemory), ":memory:", "?_pragma=temp_store(memory)")
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return db.runAndClose(ctx, func() error {
		empty := &queryRun{db: db, reads: map[string]int{}}
		collationsErr := empty.addCollations()
		viewsErr := db.Exec(q.emptyViews)
		authorizerErr := db.SetAuthorizer(empty.readOnlyAuthorizer(nil))
		if err := errors.Join(collationsErr, viewsErr, authorizerErr); err != nil {
			return err
		}
		return requireSelect(db, sql)
	})
}

// requireSelect compiles sql without running it, and returns an error unless it is a SELECT or empty.
func requireSelect(db *database, sql string) error {
	s, _, err := db.Prepare(sql)
	if err != nil {
		return explain(err)
	}
	if s == nil {
		return nil // run reports an empty query
	}
	columns := s.ColumnCount()
	_ = s.Close() // it never ran

	// Reject the other statements that compile here. DROP TABLE IF EXISTS is detected by having no
	// result columns, and EXPLAIN by failing to compile with a second EXPLAIN in front.
	explained, _, err := db.Prepare("EXPLAIN " + sql)
	_ = explained.Close() // it never ran, and Close accepts nil
	if columns == 0 || err != nil {
		return explain(sqlite3.AUTH)
	}
	return nil
}
