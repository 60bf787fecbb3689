// Package query asks the inventory SQL questions.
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

// EachRow passes every row of an ordered query to take, page by page, and returns the last page.
// at is a past day, or empty for now.
func EachRow(ctx context.Context, api *client.Client, sql, at string, take func(patch.Row)) (*fleet.QueryInventoryResult, error) {
	for rows := 0; ; {
		var a fleet.QueryInventoryResult
		req := fleet.QueryInventoryRequest{Query: fmt.Sprintf("%s LIMIT -1 OFFSET %d", sql, rows), At: at, MaxRows: 10_000}
		if err := api.Call(ctx, "QueryInventory", req, &a); err != nil {
			return nil, err
		}
		for _, cells := range a.Rows {
			row := patch.Row{}
			for i, column := range a.Columns {
				row[column] = operator.CellText(cells[i])
			}
			take(row)
		}
		if rows += len(a.Rows); !a.More {
			return &a, nil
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
