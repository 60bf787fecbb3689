package inventorydb

// A scoped query comes from an operator who may read only some hosts. It may name the documented
// views, which hide the other hosts, but not the tables behind them. This file enforces that by
// compiling the query in a separate database that has only empty stubs of the views.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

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
