package ssminventory

// This file reads inventory with SQL, and groups the rows by host. Each inventory type, such as
// AWS:Application, is a table. An entry is one row of it, such as one installed package.

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/operator/query"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/patchspec"
)

// currentInventory, as the day of a query, selects the present state instead of a past one.
const currentInventory = ""

// hostInventory is one host's entries of one type.
type hostInventory struct {
	id string
	model.InventoryResultItem
}

// entriesQuery returns the SQL for readInventory. The result is sorted by host, and has the columns
// node_id, kind and captured, followed by c0, c1 and so on for the attributes of t.
//
// Each host starts with a row of the kind 'host', even if it has no entries. Only that row has the
// capture time, and a time in 1970 counts as none. A row of the kind 'row' follows for each entry.
//
//	node_id  kind  captured              c0    c1
//	mi-1     host  2026-01-02T15:04:05Z
//	mi-1     row                         bash  5.2
//	mi-2     host
func entriesQuery(t *inventoryspec.Type, hosts, rows string) string {
	// Both halves of a UNION need the same columns, so a host's row has a blank for each attribute.
	const firstAttributeColumn = 4 // after node_id, kind and captured
	var blanks, columns, order strings.Builder
	for i, a := range t.Attributes {
		fmt.Fprintf(&blanks, ", NULL AS c%d", i)
		fmt.Fprintf(&columns, ", %s", inventoryField{t, a}.sql(""))
		fmt.Fprintf(&order, ", %d", firstAttributeColumn+i)
	}

	const (
		chosenHosts = "WITH chosen AS MATERIALIZED ({hosts})"
		captureTime = "SELECT {time} FROM report r" +
			" WHERE r.node_id = chosen.node_id AND type = {type} COLLATE BINARY AND captured > '1971'"
		hostRows  = "SELECT node_id, 'host' AS kind, (" + captureTime + ") AS captured{blanks} FROM chosen"
		entryRows = "SELECT node_id, 'row', NULL{columns} FROM {table}" +
			" WHERE node_id IN (SELECT node_id FROM chosen) AND {rows}"

		template = chosenHosts + "\n" + hostRows + "\nUNION ALL " + entryRows + " ORDER BY 1, 2{order}"
	)

	// A Replacer makes a single pass, so it does not expand a placeholder within a filter's value.
	return strings.NewReplacer(
		"{hosts}", hosts,
		"{time}", sqlTime("captured"),
		"{type}", query.Literal(t.Name),
		"{blanks}", blanks.String(),
		"{columns}", columns.String(),
		"{table}", t.Table,
		"{rows}", rows,
		"{order}", order.String(),
	).Replace(template)
}

// readInventory returns the entries of type t, grouped by host, in one request. The hosts
// argument is an SQL query that selects the hosts, and rows is an SQL condition on the
// entries.
func readInventory(
	ctx context.Context, c *call.Call, t *inventoryspec.Type, hosts, rows string, only ...fleet.NodeID,
) (all []hostInventory, _ error) {
	sql := entriesQuery(t, hosts, rows)
	addRow := func(row patchspec.Row) { all = appendInventoryRow(all, t, row) }
	answer, err := query.EachRow(ctx, c.API, sql, currentInventory, addRow, only...)
	if err != nil {
		return nil, err
	}
	warnOfInventory(c, answer)
	return all, nil
}

// appendInventoryRow adds the next row of entriesQuery to the hosts that have been read so far.
func appendInventoryRow(all []hostInventory, t *inventoryspec.Type, row patchspec.Row) []hostInventory {
	startsHost := len(all) == 0 || all[len(all)-1].id != row["node_id"]
	if startsHost {
		all = append(all, hostInventory{row["node_id"], model.InventoryResultItem{
			TypeName:      t.Name,
			SchemaVersion: inventoryspec.SchemaVersionOf(t.Name),
			CaptureTime:   row["captured"],
			Content:       []map[string]string{},
		}})
	}

	if row["kind"] != "host" {
		host := &all[len(all)-1]
		host.Content = append(host.Content, entryOfRow(t, row))
	}
	return all
}

// entryOfRow returns the non-empty attributes in a row of entriesQuery, by name.
func entryOfRow(t *inventoryspec.Type, row patchspec.Row) map[string]string {
	entry := map[string]string{}
	for i, a := range t.Attributes {
		if value := row[fmt.Sprint("c", i)]; value != "" {
			entry[a.Name] = value
		}
	}
	return entry
}

func warnOfInventory(c *call.Call, answer *fleet.QueryInventoryResult) {
	c.Warn(slices.Concat(answer.Warnings, query.UnknownNotes(answer, c.API.Time()))...)
}
