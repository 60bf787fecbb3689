// Package query reads the inventory: SQL queries, its schema, comparisons of hosts, and
// the inventory for Ansible.
package query

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/patchspec"
	"fleet/node/trust/ops"
)

// Ask runs one query. The result is not nil, even with an error.
func Ask(ctx context.Context, api *client.Client, req fleet.QueryInventoryRequest) (*fleet.QueryInventoryResult, error) {
	var result fleet.QueryInventoryResult
	err := ops.QueryInventory.Call(ctx, api, req, &result)
	return &result, err
}

// Texts returns the rows of a result as text.
func Texts(a *fleet.QueryInventoryResult) [][]string {
	return operator.Map(a.Rows, func(row []any) []string { return operator.Map(row, operator.CellText) })
}

// WriteCSV writes a result with its column names, safely for spreadsheets.
func WriteCSV(w io.Writer, a *fleet.QueryInventoryResult) error {
	return operator.WriteCSV(w, slices.Concat([][]string{a.Columns}, Texts(a)))
}

// EachRow passes every row of an ordered query to take, page by page, and returns the last page.
// at is a past day, or empty for now. only restricts every table to those hosts.
func EachRow(ctx context.Context, api *client.Client, sql, at string, take func(patchspec.Row),
	only ...fleet.NodeID) (*fleet.QueryInventoryResult, error) {
	return eachRow(ctx, api, fleet.QueryInventoryRequest{Query: sql, At: at, Only: only}, withNilError(take))
}

func withNilError(take func(patchspec.Row)) func(patchspec.Row) error {
	return func(row patchspec.Row) error {
		take(row)
		return nil
	}
}

// pageRows is the number of rows that eachRow requests at a time.
const pageRows = 10_000

// eachRow is like EachRow, but takes a whole request, and stops at the first error of take.
func eachRow(ctx context.Context, api *client.Client, req fleet.QueryInventoryRequest,
	take func(patchspec.Row) error) (*fleet.QueryInventoryResult, error) {
	req.MaxRows = pageRows
	sql := req.Query
	offset := 0
	for {
		// SQLite accepts OFFSET only after LIMIT, where -1 means no limit.
		req.Query = fmt.Sprintf("%s LIMIT -1 OFFSET %d", sql, offset)
		page, err := Ask(ctx, api, req)
		if err != nil {
			return nil, err
		}

		for _, cells := range page.Rows {
			row := make(patchspec.Row, len(page.Columns))
			for i, column := range page.Columns {
				row[column] = operator.CellText(cells[i])
			}
			if err := take(row); err != nil {
				return nil, err
			}
		}

		if !page.More {
			return page, nil
		}
		offset += len(page.Rows)
	}
}

// Literal quotes text for SQL.
func Literal(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }

// Rejected reports whether the voter rejected a query, as opposed to failing to answer.
func Rejected(err error) bool { return err != nil && fleet.KindOf(err) == fleet.Invalid }

// UnknownCause says why a host's inventory is not current.
func UnknownCause(u fleet.UnknownFacts) string {
	switch {
	case u.Problem != "":
		return u.Problem
	case u.Reported == 0:
		return "no report from this host"
	}
	return "offline or not reporting; last report " + time.Unix(0, u.Reported.Nanos()).UTC().Format(time.RFC3339)
}

// PackageSQL returns the query for the hosts that have these packages. A * matches any text.
func PackageSQL(packages []string) string {
	conditions := operator.Map(packages, packageCondition)
	return `SELECT node, name AS package, FullVersion AS version, Architecture AS architecture
		FROM application
		WHERE ` + strings.Join(conditions, " OR ") + `
		ORDER BY name, FullVersion, node`
}

// packageCondition returns the SQL condition for a package name or pattern.
func packageCondition(name string) string {
	if !strings.Contains(name, "*") {
		return "name = " + Literal(name)
	}

	// Escape the wildcards of LIKE, and translate the user's: mod_* becomes mod\_%.
	toLike := strings.NewReplacer(
		`\`, `\\`,
		"%", `\%`,
		"_", `\_`,
		"*", "%",
	)
	return "name LIKE " + Literal(toLike.Replace(name)) + ` ESCAPE '\'`
}

// OutliersSQL returns the query for the packages in which a minority of the selected hosts differs.
// It selects the hosts that match all of labels, and none of without.
func OutliersSQL(labels, without []fleet.LabelFilter) string {
	hostCondition := "1" // true in SQLite
	for _, l := range labels {
		hostCondition += " AND " + labelSQL(l)
	}
	for _, l := range without {
		// Comparing a missing label gives NULL. Treat that as false, so that NOT keeps the host.
		hostCondition += " AND NOT coalesce(" + labelSQL(l) + ", 0)"
	}

	// The query builds these tables:
	//   - chosen: the selected hosts
	//   - has: the package versions on each chosen host
	//   - told: the chosen hosts that have reported any package
	//   - most: the number of hosts with each version
	//   - usual: the versions that more than half of the reporting hosts have
	tables := `WITH
		chosen AS MATERIALIZED (
			SELECT node, node_id FROM node WHERE ` + hostCondition + `),
		has AS MATERIALIZED (
			SELECT DISTINCT node, node_id, Name AS name, FullVersion AS version
			FROM application
			WHERE node_id IN (SELECT node_id FROM chosen)),
		told AS MATERIALIZED (
			SELECT DISTINCT node, node_id FROM has),
		most AS (
			SELECT name, version, count(*) AS hosts FROM has GROUP BY 1, 2),
		usual AS MATERIALIZED (
			SELECT name, group_concat(version, ', ') AS version
			FROM most
			WHERE hosts * 2 > (SELECT count(*) FROM told)
			GROUP BY 1)`

	// A host is an outlier if it has a version that fewer than half of the hosts have.
	const rareVersions = `
		SELECT h.node AS node, h.name AS package, h.version AS version,
			coalesce(u.version, '') AS "most have"
		FROM has h
		JOIN most m ON m.name = h.name AND m.version = h.version
		LEFT JOIN usual u ON u.name = h.name
		WHERE m.hosts * 2 < (SELECT count(*) FROM told)`

	// It is also an outlier if it lacks one of the usual packages.
	const missingPackages = `
		SELECT t.node, u.name, '', u.version
		FROM usual u CROSS JOIN told t
		WHERE NOT EXISTS (SELECT 1 FROM has h WHERE h.node_id = t.node_id AND h.name = u.name)`

	return tables + rareVersions + " UNION ALL" + missingPackages + " ORDER BY 1, 2, 3"
}

// labelSQL converts a label filter to an SQL condition. The column labels is a JSON object, so
// role=web,db becomes:
//
//	(labels->>'$."role"') IN ('web', 'db')
func labelSQL(l fleet.LabelFilter) string {
	jsonPath := `$."` + l.Key + `"`
	value := "(labels->>" + Literal(jsonPath) + ")"
	if len(l.Values) == 0 {
		return value + " IS NOT NULL"
	}
	values := operator.Map(l.Values, Literal)
	return value + " IN (" + strings.Join(values, ", ") + ")"
}
