package ssminventory

// This file serves ListInventoryEntries, which lists one host's entries of one inventory type, such as
// its installed packages.

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/spec/inventoryspec"
	"fleet/node/ssm"
)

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
