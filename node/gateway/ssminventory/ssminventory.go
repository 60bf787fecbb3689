// Package ssminventory serves SSM Inventory. It translates reads into SQL for the voters, and changes into
// commands for the hosts. Package ssmcompliance uses it to filter hosts and to store custom items.
package ssminventory

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/query"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

// defaultSchemaVersion is the schema version of all types but one.
const defaultSchemaVersion = "1.0"

// Operations returns the operations that this package serves.
func Operations() []call.Operation {
	return []call.Operation{
		{
			Name: "GetInventory", Serve: call.Handle(getInventory),
			Note: "Filters on one type apply to the same entry, " +
				"and compare as [`fleet query`](inventory-compliance.md#compare-versions) does. " +
				"Filters and aggregators can also name the `Fleet:` types. " +
				"`InstanceStatus` is `Active` or `ConnectionLost`, and is returned only if the request names it.",
		},
		{
			Name: "GetInventorySchema", Serve: call.Handle(getInventorySchema),
			Note: "Every attribute supports aggregation. A custom type exists for as long as a host has it.",
		},
		{
			Name: "ListInventoryEntries", Serve: call.Handle(listInventoryEntries),
			Note: "Empty values are left out, and identical entries appear once. Without `CaptureTime`, the host has not reported the type.",
		},
		{
			Name: "PutInventory", Serve: call.Handle(putInventory),
			Note: "Stores up to 128 KiB of `Custom:` types with schema version 1.0 on the host itself. " +
				"The host must be online, and you need `SendCommand` for the document `" + inventoryspec.StoreDocument + "`.",
		},
		{
			Name: "DeleteInventory", Serve: call.Handle(deleteInventory),
			Note: "Deletes the type's file on every host that you can read, " +
				"with the same requirements as `PutInventory`, and waits for that. " +
				"The schema goes with the last data; `DisableSchema` is rejected.",
		},
	}
}

func getInventorySchema(
	ctx context.Context, c *call.Call, req *model.GetInventorySchemaRequest,
) (_ *model.GetInventorySchemaResult, err error) {
	const allHosts = ""
	listsAllTypes := req.TypeName == ""
	types, err := readTypes(ctx, c, allHosts, listsAllTypes)
	if err != nil {
		return nil, err
	}
	if req.TypeName != "" {
		t, err := types.find(req.TypeName)
		if err != nil {
			return nil, err
		}
		types = inventoryTypes{*t}
	} else { // hide the Fleet: types, because SSM's model rejects that prefix in requests
		types = slices.DeleteFunc(types, func(t inventoryspec.Type) bool { return strings.HasPrefix(t.Name, "Fleet:") })
	}

	result := new(model.GetInventorySchemaResult)
	types, result.NextToken, err = listing.Page(c, types, func(t *inventoryspec.Type) string { return t.Name })
	if err != nil {
		return nil, err
	}

	for _, t := range types {
		schema := model.InventoryItemSchema{
			TypeName:   t.Name,
			Version:    inventoryspec.SchemaVersionOf(t.Name),
			Attributes: []model.InventoryItemAttribute{},
		}
		for _, a := range t.Attributes {
			attribute := model.InventoryItemAttribute{Name: a.Name, DataType: "string"}
			if a.Kind == inventoryspec.Digits {
				attribute.DataType = "number"
			}
			schema.Attributes = append(schema.Attributes, attribute)
		}
		result.Schemas = append(result.Schemas, schema)
	}
	return result, nil
}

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

func getInventory(ctx context.Context, c *call.Call, req *model.GetInventoryRequest) (*model.GetInventoryResult, error) {
	types, err := surveyTypes(ctx, c)
	if err != nil {
		return nil, err
	}
	selection, err := types.selection(req.Filters)
	if err != nil {
		return nil, err
	}

	if len(req.Aggregators) > 0 {
		if len(req.ResultAttributes) > 0 {
			return nil, awsjson.Errorf("InvalidResultAttributeException", "specify either ResultAttributes or Aggregators")
		}
		return aggregateInventory(ctx, c, selection, req.Aggregators)
	}

	name := instanceType
	if len(req.ResultAttributes) > 0 {
		name = req.ResultAttributes[0].TypeName
	}
	t, err := types.find(name)
	if err != nil {
		return nil, err
	}
	hosts, err := inventoryPage(ctx, c, t, selection.hostConditionSQL(), LastHostInToken(req.NextToken))
	if err != nil {
		return nil, err
	}

	result := new(model.GetInventoryResult)
	hosts, result.NextToken, err = listing.Page(c, hosts, func(h *hostInventory) string { return h.id })
	if err != nil {
		return nil, err
	}

	for _, h := range hosts {
		entity := model.InventoryResultEntity{Id: h.id, Data: map[string]model.InventoryResultItem{}}
		if h.CaptureTime != "" || len(h.Content) > 0 {
			entity.Data[t.Name] = h.InventoryResultItem
		}
		result.Entities = append(result.Entities, entity)
	}
	return result, nil
}

// inventoryPage reads the hosts that meet an SQL condition and follow a host ID. It returns more
// than a page of them, except on the last page.
func inventoryPage(
	ctx context.Context, c *call.Call, t *inventoryspec.Type, where string, after fleet.NodeID,
) (hosts []hostInventory, _ error) {
	size := c.PageSize() + 1 // the extra host shows that there is a next page

	// For the first page, one request is enough, and its warnings cover the whole fleet.
	if after == "" {
		selectHosts := fmt.Sprintf("SELECT node_id FROM node WHERE %s ORDER BY 1 LIMIT %d", where, size)
		return readInventory(ctx, c, t, selectHosts, sqlTrue)
	}

	// Searching the whole fleet for each later page would be slow, so they share a cached list of IDs.
	ids, err := SurveyHosts(ctx, c, where)
	if err != nil {
		return nil, err
	}
	first, listed := slices.BinarySearch(ids, after)
	if listed {
		first++
	}

	// A host in that list may no longer match, so one batch does not always fill the page.
	for batch := range slices.Chunk(ids[first:], size) {
		selectHosts := "SELECT node_id FROM node WHERE " + IDCondition(batch) + " AND " + where
		found, err := readInventory(ctx, c, t, selectHosts, sqlTrue, batch...)
		if err != nil {
			return nil, err
		}
		hosts = append(hosts, found...)
		if len(hosts) >= size {
			break
		}
	}
	return hosts, nil
}

// SurveyHosts returns the sorted IDs of the hosts that meet an SQL condition.
func SurveyHosts(ctx context.Context, c *call.Call, where string) ([]fleet.NodeID, error) {
	return call.CacheAcrossPages(c, "hosts", func() (ids []fleet.NodeID, err error) {
		sql := "SELECT node_id FROM node WHERE " + where + " ORDER BY 1"
		_, err = query.EachRow(ctx, c.API, sql, currentInventory, func(row patchspec.Row) {
			ids = append(ids, fleet.NodeID(row["node_id"]))
		})
		return ids, err
	})
}

// LastHostInToken extracts from a pagination token the ID of the last host on the previous
// page. The listing's sort keys must start with a host ID.
func LastHostInToken(token string) fleet.NodeID {
	text, _, _ := strings.Cut(awsjson.Position(token), "\x00")
	if id, err := fleet.ParseNodeID(text); err == nil {
		return id
	}
	return "" // the first page, or an invalid token that pagination rejects later
}

func listInventoryEntries(
	ctx context.Context, c *call.Call, req *model.ListInventoryEntriesRequest,
) (*model.ListInventoryEntriesResult, error) {
	id, err := fleet.ParseNodeID(req.InstanceId)
	if err != nil {
		return nil, targeting.NoSuchNode(ssm.InvalidInstanceId, req.InstanceId)
	}
	const alwaysReadCustom = false // only if the request names a custom type
	types, err := readTypes(ctx, c, id, alwaysReadCustom)
	if err != nil {
		return nil, err
	}

	const brief = true // FindNode is called only for its error
	result := &model.ListInventoryEntriesResult{InstanceId: req.InstanceId, TypeName: req.TypeName}
	if strings.HasPrefix(req.TypeName, CustomPrefix) && !types.has(req.TypeName) {
		// A custom type that the host lacks has no entries. Only an unknown host is an error.
		_, err := targeting.FindNode(ctx, c, req.InstanceId, brief)
		return result, err
	}
	t, err := types.find(req.TypeName)
	if err != nil {
		return nil, err
	}

	selectEntries, err := entryCondition(t, req.Filters)
	if err != nil {
		return nil, err
	}
	selectHost := "SELECT node_id FROM node WHERE " + IDCondition([]fleet.NodeID{id})
	hosts, err := readInventory(ctx, c, t, selectHost, selectEntries, id)
	if err != nil {
		return nil, err
	}
	if len(hosts) == 0 {
		_, err := targeting.FindNode(ctx, c, req.InstanceId, brief) // get the exact error: the host may be outside the caller's roles
		return nil, cmp.Or(err, targeting.NoSuchNode(ssm.InvalidInstanceId, req.InstanceId))
	}

	result.SchemaVersion = hosts[0].SchemaVersion
	result.CaptureTime = hosts[0].CaptureTime
	sortKey := func(entry *map[string]string) string { return entryKey(t, *entry) }
	result.Entries, result.NextToken, err = listing.PageOfRepeats(c, hosts[0].Content, sortKey)
	return result, err
}

// entryCondition returns the SQL condition for the entries of type t that match all filters. A filter's
// key is an attribute, with or without its type: "Name" or "AWS:Application.Name".
func entryCondition(t *inventoryspec.Type, filters []model.InventoryFilter) (string, error) {
	const noTableAlias = ""
	var conditions []string
	for _, filter := range filters {
		a := findAttribute(t, strings.TrimPrefix(filter.Key, t.Name+"."))
		if a == nil {
			return "", awsjson.Errorf(awserr.InvalidFilter,
				"%s does not have the attribute %.200q: list the attributes with GetInventorySchema", t.Name, filter.Key)
		}
		condition, err := inventoryField{t, *a}.condition(noTableAlias, filter)
		if err != nil {
			return "", err
		}
		conditions = append(conditions, condition)
	}
	return sqlAnd(conditions), nil
}

// entryKey orders entries by their first attribute, and then by their digest. Both are shortened,
// because the key becomes part of a NextToken.
func entryKey(t *inventoryspec.Type, entry map[string]string) string {
	if len(t.Attributes) == 0 {
		return ""
	}
	digest := fleet.Sum([]byte(shapes.Encode(entry))).String()
	return fmt.Sprintf("%.100s\x00%.16s", entry[t.Attributes[0].Name], digest)
}
