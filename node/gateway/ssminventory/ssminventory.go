// Package ssminventory serves SSM Inventory. It translates reads into SQL for the voters, and changes into
// commands for the hosts. Package ssmcompliance uses it to filter hosts and to store custom items.
package ssminventory

import (
	"context"
	"slices"
	"strings"

	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/spec/inventoryspec"
)

// defaultSchemaVersion is the schema version of all types but one.
const defaultSchemaVersion = "1.0"

// Operations returns the operations that this package serves.
func Operations() []call.Operation {
	return []call.Operation{
		{
			Name: "GetInventory", Serve: call.Handle(getInventory),
			Note: "Filters on one type apply to the same entry, " +
				"and compare as [`fleet query`](inventory.md#compare-versions) does. " +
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
		result.Schemas = append(result.Schemas, describeSchema(t))
	}
	return result, nil
}

// describeSchema converts a type to SSM's form.
func describeSchema(t inventoryspec.Type) model.InventoryItemSchema {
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
	return schema
}
