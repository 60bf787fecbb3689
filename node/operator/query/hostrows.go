package query

// This file reads the rows of given hosts from an inventory table, by sending SQL to a voter.
//
// For a few hosts, the query lists their IDs. Many hosts have nearly the same rows, such as the same
// missing patch, so the query then groups those rows to shorten the response, and the client expands
// them again. "Own" columns are sent for each host, and "shared" columns once for each group.

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/patchspec"
)

const (
	// maxListed is the most hosts that a query lists by ID. For more, it is faster to read the
	// rows of other hosts too.
	maxListed = 500

	// maxOnly is the most IDs that are sent as QueryInventoryRequest.Only.
	maxOnly = 2500
)

// HostRows is a query for all columns of a table, except the hosts' names and labels.
type HostRows struct {
	Table   string
	OrderBy string   // orders the rows of each host; may be empty
	Own     []string // the text columns that tend to differ between hosts
	At      string   // a past day; empty means the present

	RowsOnly bool // see QueryInventoryRequest
}

// Each passes the rows of hosts to take, and returns the last page of the result. hosts must be
// sorted and not empty. For many hosts, the voter sends rows that differ only in Own once.
func (r HostRows) Each(ctx context.Context, api *client.Client, hosts []fleet.NodeID,
	take func(fleet.NodeID, patchspec.Row)) (*fleet.QueryInventoryResult, error) {
	req := fleet.QueryInventoryRequest{At: r.At, RowsOnly: r.RowsOnly}
	if len(hosts) <= maxOnly {
		req.Only = hosts
	}

	// The grouped query selects a range of IDs, which can include other hosts.
	takeWanted := func(row patchspec.Row) {
		id := fleet.NodeID(row["node_id"])
		if _, wanted := slices.BinarySearch(hosts, id); wanted {
			take(id, row)
		}
	}

	if len(hosts) <= maxListed {
		req.Query = r.listedSQL(hosts)
		return eachRow(ctx, api, req, withNilError(takeWanted))
	}

	own, shared, err := r.splitColumns(ctx, api, hosts[0])
	if err != nil {
		return nil, err
	}
	req.Query = r.groupedSQL(own, shared, hosts[0], hosts[len(hosts)-1])
	takeGroup := func(group patchspec.Row) error { return r.ungroup(group, own, takeWanted) }
	return eachRow(ctx, api, req, takeGroup)
}

// listedSQL returns a query for the rows of exactly these hosts.
func (r HostRows) listedSQL(hosts []fleet.NodeID) string {
	const sql = "SELECT * FROM %s WHERE node_id IN (%s) ORDER BY %s"
	ids := strings.Join(operator.Map(hosts, idLiteral), ", ")
	return fmt.Sprintf(sql, r.Table, ids, r.orderThen("node_id"))
}

// orderThen returns the terms of ORDER BY: r.OrderBy, if any, and then tieBreaker.
func (r HostRows) orderThen(tieBreaker string) string {
	if r.OrderBy == "" {
		return tieBreaker
	}
	return r.OrderBy + ", " + tieBreaker
}

// groupedSQL returns a query for all hosts whose IDs are from first to last. Its result has one row
// for each combination of the shared columns. The extra column "hosts" is a JSON array with the own
// columns of each host that has this combination. For the own columns node_id and Since:
//
//	hosts                                          Title    State
//	[["mi-1","2026-11-02"],["mi-2","2026-11-03"]]  openssl  Missing
func (r HostRows) groupedSQL(own, shared []string, first, last fleet.NodeID) string {
	// Grouping by JSON text ignores the columns' collations, under which different values are equal.
	groupKey := "json_array(" + identifiers(shared) + ")"

	// The unary + keeps SQLite from using an index on node_id.
	const sql = "SELECT json_group_array(json_array(%s)) AS hosts, %s FROM %s WHERE +node_id BETWEEN %s AND %s GROUP BY %s ORDER BY %s"
	return fmt.Sprintf(sql,
		identifiers(own), identifiers(shared), // SELECT
		r.Table,                           // FROM
		idLiteral(first), idLiteral(last), // BETWEEN
		groupKey,              // GROUP BY
		r.orderThen(groupKey), // ORDER BY
	)
}

// ungroup converts a row of groupedSQL back to one row for each host, and passes those to take.
func (r HostRows) ungroup(group patchspec.Row, own []string, take func(patchspec.Row)) error {
	var members [][]string
	if err := json.Unmarshal([]byte(group["hosts"]), &members); err != nil {
		return fmt.Errorf("read the hosts of a row of %s: %w", r.Table, err)
	}
	delete(group, "hosts")

	for _, cells := range members {
		row := maps.Clone(group)
		for i := range min(len(own), len(cells)) {
			row[own[i]] = cells[i]
		}
		take(row)
	}
	return nil
}

// splitColumns divides the table's columns into those of each host and those that hosts tend to
// share. It reads them with an empty query about one host, because they depend on the voter's release.
func (r HostRows) splitColumns(ctx context.Context, api *client.Client, host fleet.NodeID) (own, shared []string, _ error) {
	noRows := fleet.QueryInventoryRequest{
		Query:    "SELECT * FROM " + r.Table + " LIMIT 0",
		Only:     []fleet.NodeID{host},
		RowsOnly: true,
	}
	shape, err := Ask(ctx, api, noRows)
	if err != nil {
		return nil, nil, err
	}

	own = []string{"node_id"}
	for _, column := range shape.Columns {
		switch {
		case slices.Contains(r.Own, column):
			own = append(own, column)
		case column == "node_id", column == "node", column == "labels":
			// The ID is already in own, and HostRows omits the host's name and labels.
		default:
			shared = append(shared, column)
		}
	}
	return own, shared, nil
}

func idLiteral(id fleet.NodeID) string { return Literal(string(id)) }

// identifiers quotes column names, and joins them with commas.
func identifiers(names []string) string {
	quote := func(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
	return strings.Join(operator.Map(names, quote), ", ")
}
