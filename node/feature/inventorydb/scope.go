package inventorydb

import (
	"fmt"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/fleet"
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

	// RunTexts returns what the caller may read of the texts in a report, which can quote output.
	RunTexts func(association string, host fleet.NodeID, r AssociationReport) (reason, changes string)

	// Parameters is set if the caller may read the names of all parameters.
	Parameters bool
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

	if err := q.db.CreateFunction("run_text", 6, sqlite3.DETERMINISTIC|sqlite3.INNOCUOUS, q.runText); err != nil {
		return nil, err
	}

	mayReadCommand := func(ctx sqlite3.Context, args ...sqlite3.Value) {
		ctx.ResultBool(q.request.Scope.Command(fleet.NodeID(args[0].Text()), fleet.CommandID(args[1].Text())))
	}
	return visible, q.db.CreateFunction("may_read_command", 2, sqlite3.DETERMINISTIC|sqlite3.INNOCUOUS, mayReadCommand)
}

// runText is the SQL function run_text(node_id, Name, Version, Status, COLUMN, VALUE). It returns what
// the caller may read of the Reason or the Changes of an association.
func (q *queryRun) runText(ctx sqlite3.Context, args ...sqlite3.Value) {
	host, name, column, value := fleet.NodeID(args[0].Text()), args[1].Text(), args[4].Text(), args[5]
	if value.Type() == sqlite3.NULL {
		return
	}

	report := AssociationReport{
		Version: uint32(args[2].Int64()), //nolint:gosec // the texts of an invalid version are hidden
		Status:  KnownStatus(fleet.SyncStatus(args[3].Text())),
		Reason:  value.Text(),
		Changes: value.Text(),
	}
	reason, changes := q.request.Scope.RunTexts(name, host, report)
	if column == "Reason" {
		ctx.ResultText(reason)
	} else {
		ctx.ResultText(changes)
	}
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

// mayReadTable reports whether a query, in lowercase, can depend on the rows of a table.
func mayReadTable(query string, t *table) bool {
	if strings.Contains(query, t.Table) {
		return true
	}
	// Patch versions compare by the format of the host's packages: see addCollations.
	return t.Table == "application" && strings.Contains(query, "patch")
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
	case t.Table == AssociationTable && (attribute.Name == "Reason" || attribute.Name == "Changes"):
		text := fmt.Sprintf("run_text(n.node_id, r.Name, r.Version, r.Status, '%s', %s)", attribute.Name, value)
		return "CAST(CASE WHEN " + isJoined + " THEN " + text + " END AS TEXT) COLLATE NOCASE"
	case t.Table == AssociationTable && attribute.Name == "Parameters" && !q.request.Scope.Parameters:
		return "CAST(NULL AS TEXT)" // the caller's roles may hide the names of parameters
	case t.Table == changeTable && attribute.Name == "Operator":
		return "CAST(" + onlyIf(commandIsVisible) + " AS TEXT) COLLATE NOCASE"
	}
	return value
}
