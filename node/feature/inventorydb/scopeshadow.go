package inventorydb

// This file hides other hosts' data from an operator who may read only some hosts (scope.go). It
// shadows a table: it copies the visible rows to a temporary table of the same name, which SQLite
// then uses instead. Each inventory type has two tables: row_TYPE has the distinct rows of all hosts,
// and has_TYPE links each host to its rows.

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
)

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
