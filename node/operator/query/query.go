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
// Older voters reject Only and RowsOnly and are asked without them, so the SQL must select the same hosts.
func Ask(ctx context.Context, api *client.Client, req fleet.QueryInventoryRequest) (*fleet.QueryInventoryResult, error) {
	var a fleet.QueryInventoryResult
	err := ops.QueryInventory.Call(ctx, api, req, &a)
	usesNewFields := len(req.Only) > 0 || req.RowsOnly
	if usesNewFields && Rejected(err) {
		req.Only = nil
		req.RowsOnly = false
		return Ask(ctx, api, req)
	}
	return &a, err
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
// at is a past day, or empty for now. only is as for Ask.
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

func eachRow(ctx context.Context, api *client.Client, req fleet.QueryInventoryRequest,
	take func(patchspec.Row) error) (*fleet.QueryInventoryResult, error) {
	req.MaxRows = 10_000
	sql := req.Query
	offset := 0
	for {
		// SQLite accepts OFFSET only after LIMIT, where -1 means no limit.
		req.Query = fmt.Sprintf("%s LIMIT -1 OFFSET %d", sql, offset)
		a, err := Ask(ctx, api, req)
		if err != nil {
			return nil, err
		}

		for _, cells := range a.Rows {
			row := make(patchspec.Row, len(a.Columns))
			for i, column := range a.Columns {
				row[column] = operator.CellText(cells[i])
			}
			if err := take(row); err != nil {
				return nil, err
			}
		}

		if !a.More {
			return a, nil
		}
		offset += len(a.Rows)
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
	var names []string
	for _, name := range packages {
		if strings.Contains(name, "*") {
			like := strings.NewReplacer(`\`, `\\`, "%", `\%`, "_", `\_`, "*", "%").Replace(name)
			names = append(names, "name LIKE "+Literal(like)+` ESCAPE '\'`)
		} else {
			names = append(names, "name = "+Literal(name))
		}
	}
	return "SELECT node, name AS package, FullVersion AS version, Architecture AS architecture FROM application WHERE " +
		strings.Join(names, " OR ") + " ORDER BY name, FullVersion, node"
}

// OutliersSQL returns the query for the packages in which a minority of the selected hosts differs.
func OutliersSQL(labels, without []fleet.LabelFilter) string {
	chosen := "1"
	for _, l := range labels {
		chosen += " AND " + labelSQL(l)
	}
	for _, l := range without {
		chosen += " AND NOT coalesce(" + labelSQL(l) + ", 0)"
	}

	// The query builds these tables:
	//   - has: the package versions on each chosen host
	//   - told: the chosen hosts that have reported any package
	//   - most: the number of hosts with each version
	//   - usual: the versions that more than half of the reporting hosts have
	// It returns the versions that fewer than half have, and the usual packages that a host lacks.
	return `WITH chosen AS MATERIALIZED (SELECT node, node_id FROM node WHERE ` + chosen + `),
has AS MATERIALIZED (SELECT DISTINCT node, node_id, Name AS name, FullVersion AS version FROM application WHERE node_id IN (SELECT node_id FROM chosen)),
told AS MATERIALIZED (SELECT DISTINCT node, node_id FROM has),
most AS (SELECT name, version, count(*) AS hosts FROM has GROUP BY 1, 2),
usual AS MATERIALIZED (SELECT name, group_concat(version, ', ') AS version FROM most WHERE hosts * 2 > (SELECT count(*) FROM told) GROUP BY 1)
SELECT h.node AS node, h.name AS package, h.version AS version, coalesce(u.version, '') AS "most have"
FROM has h JOIN most m ON m.name = h.name AND m.version = h.version LEFT JOIN usual u ON u.name = h.name
WHERE m.hosts * 2 < (SELECT count(*) FROM told)
UNION ALL
SELECT t.node, u.name, '', u.version FROM usual u CROSS JOIN told t WHERE NOT EXISTS (SELECT 1 FROM has h WHERE h.node_id = t.node_id AND h.name = u.name)
ORDER BY 1, 2, 3`
}

// labelSQL converts a label filter to an SQL condition.
func labelSQL(l fleet.LabelFilter) string {
	value := `(labels->>` + Literal(`$."`+l.Key+`"`) + `)`
	if len(l.Values) == 0 {
		return value + " IS NOT NULL"
	}
	values := operator.Map(l.Values, Literal)
	return value + " IN (" + strings.Join(values, ", ") + ")"
}
