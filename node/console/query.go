package console

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/query"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/policy"
)

var queryRoutes = []Route{read("query.schema", getQuerySchema), read("query.run", runQuery)}

type queryColumn struct{ Name, Kind, Help string }

func queryColumnsOf(all []inventoryspec.Attribute) []queryColumn {
	return operator.Map(all, func(a inventoryspec.Attribute) queryColumn { return queryColumn{a.Name, a.Kind.String(), a.Help} })
}

type queryTable struct {
	Name, Help string
	Columns    []queryColumn
}

type querySchema struct {
	Tables  []queryTable
	Problem *problem `json:",omitempty"` // why custom tables are absent
}

func getQuerySchema(ctx context.Context, c *caller, _ none) (querySchema, error) {
	if err := c.predictDenial(ctx, policy.Request{Operation: policy.ReadHosts}); err != nil {
		return querySchema{}, err
	}

	tables, err := query.Tables(ctx, c.api)
	described := operator.Map(tables, func(t inventoryspec.Type) queryTable {
		return queryTable{Name: t.Table, Help: t.Help, Columns: queryColumnsOf(query.Columns(t))}
	})
	return querySchema{Tables: described, Problem: problemOf(err)}, nil
}

type queryRequest struct {
	SQL string
	At  string // a past day, as typed
}

// A queryResult is bounded by the voters' limits on rows and bytes.
type queryResult struct {
	Columns []string
	Numeric []bool  // whether each column has a number
	Rows    [][]any // text, so that the page rounds nothing, or nil for NULL
	More    bool
	Day     string // empty for the present
	Notes   []string
	CSV     string // the same rows as CSV
}

func runQuery(ctx context.Context, c *caller, req queryRequest) (queryResult, error) {
	if strings.TrimSpace(req.SQL) == "" {
		return queryResult{}, operator.Usagef("the query is empty").WithHint("type a SELECT statement, or choose an example")
	}
	day, err := query.ParseDay("at", strings.TrimSpace(req.At), time.Now())
	if err != nil {
		return queryResult{}, err
	}

	a, err := query.Ask(ctx, c.api, fleet.QueryInventoryRequest{Query: req.SQL, At: day})
	if err != nil {
		return queryResult{}, err
	}

	r := queryResult{
		Columns: a.Columns,
		Numeric: make([]bool, len(a.Columns)),
		Rows:    a.Rows,
		More:    a.More,
		Day:     day,
		Notes:   slices.Concat(query.Advice(req.SQL), a.Warnings, query.UnknownNotes(a, time.Now())),
	}
	if a.NoData {
		r.Notes = append(r.Notes, "no data for "+day)
	}

	for _, row := range r.Rows {
		for i, cell := range row {
			if _, ok := cell.(float64); ok {
				row[i] = operator.CellText(cell)
				r.Numeric[i] = true
			}
		}
	}

	var b strings.Builder
	err = query.WriteCSV(&b, a)
	r.CSV = b.String()
	return r, err
}
