// Package query reads the inventory: SQL queries, its schema, comparisons of hosts, and
// the inventory for Ansible.
package query

import (
	"context"
	"fmt"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/operator"
)

// Ask runs one query. The result is not nil, even with an error.
func Ask(ctx context.Context, api *client.Client, req fleet.QueryInventoryRequest) (*fleet.QueryInventoryResult, error) {
	var a fleet.QueryInventoryResult
	return &a, api.Call(ctx, "QueryInventory", req, &a)
}

// Texts returns the rows of a result as text.
func Texts(a *fleet.QueryInventoryResult) [][]string {
	rows := make([][]string, len(a.Rows))
	for i, row := range a.Rows {
		for _, v := range row {
			rows[i] = append(rows[i], operator.CellText(v))
		}
	}
	return rows
}

// EachRow passes every row of an ordered query to take, page by page, and returns the last page.
// at is a past day, or empty for now.
func EachRow(ctx context.Context, api *client.Client, sql, at string, take func(patch.Row)) (*fleet.QueryInventoryResult, error) {
	for rows := 0; ; {
		a, err := Ask(ctx, api, fleet.QueryInventoryRequest{Query: fmt.Sprintf("%s LIMIT -1 OFFSET %d", sql, rows), At: at, MaxRows: 10_000})
		if err != nil {
			return nil, err
		}
		for _, cells := range Texts(a) {
			row := patch.Row{}
			for i, column := range a.Columns {
				row[column] = cells[i]
			}
			take(row)
		}
		if rows += len(a.Rows); !a.More {
			return a, nil
		}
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
