package ssminventory

// SSM's inventory includes each host's tags and connection status, which fleet keeps elsewhere. This
// file presents them as inventory types, by putting an SQL subquery in place of a type's table name.
// Building a subquery costs an extra request, which is made only if the client's request mentions it.

import (
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/shapes"
	"fleet/node/operator/query"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/tagkey"
)

// mentions reports whether the request's JSON contains a text, ignoring case.
func mentions(c *call.Call, text string) bool {
	return strings.Contains(strings.ToLower(shapes.Encode(c.Fields)), strings.ToLower(text))
}

// inventoryTags returns the type AWS:Tag, which has a row for each label of each host. Some labels
// are spelled differently as tags, so the subquery translates their keys:
//
//	CASE key WHEN 'PatchGroup' THEN 'Patch Group' WHEN 'tag/Cost_20Center' THEN 'Cost Center' ELSE key END
func inventoryTags(ctx context.Context, c *call.Call) (inventoryspec.Type, error) {
	const typeName = "AWS:Tag"

	labels := []string{definition.PatchGroup}
	if mentions(c, typeName) {
		escaped, err := escapedLabelKeys(ctx, c)
		if err != nil {
			return inventoryspec.Type{}, err
		}
		labels = append(labels, escaped...)
	}

	var cases strings.Builder
	for _, label := range labels {
		cases.WriteString(" WHEN " + query.Literal(label) + " THEN " + query.Literal(tagkey.Tag(label)))
	}
	return inventoryspec.Type{
		Name:       typeName,
		Attributes: []inventoryspec.Attribute{{Name: "Key"}, {Name: "Value"}},
		Table:      "(SELECT node_id, CASE key" + cases.String() + " ELSE key END AS Key, value AS Value FROM node, json_each(labels))",
	}, nil
}

// escapedLabelKeys returns the label keys in use that are escaped tag keys, such as tag/Cost_20Center.
func escapedLabelKeys(ctx context.Context, c *call.Call) ([]string, error) {
	pattern := query.Literal(tagkey.EscapedPrefix + "*")
	sql := "SELECT DISTINCT key FROM node, json_each(labels) WHERE key GLOB " + pattern + " ORDER BY 1"

	var keys []string
	_, err := query.EachRow(ctx, c.API, sql, "", func(row patchspec.Row) { keys = append(keys, row["key"]) })
	return keys, err
}

// withInstanceStatus adds the attribute InstanceStatus to instanceType, if the request mentions it.
// types must include instanceType. The status is Active or ConnectionLost; a removed host is not listed.
func withInstanceStatus(ctx context.Context, c *call.Call, types []inventoryspec.Type) ([]inventoryspec.Type, error) {
	const name = "InstanceStatus"
	if !mentions(c, name) {
		return types, nil
	}

	nodes, err := targets.Describe(ctx, c.API, fleet.DescribeNodesRequest{})
	if err != nil {
		return nil, err
	}
	var onlineIDs, offlineIDs []fleet.NodeID
	for _, n := range nodes {
		if n.PingStatus == fleet.PingOnline {
			onlineIDs = append(onlineIDs, n.InstanceId)
		} else {
			offlineIDs = append(offlineIDs, n.InstanceId)
		}
	}

	// Use the shorter list, because the length of a query is limited.
	online := IDCondition(onlineIDs)
	if len(offlineIDs) < len(onlineIDs) {
		online = "NOT " + IDCondition(offlineIDs)
	}

	// All requests share the built-in types, so change a copy.
	types = slices.Clone(types)
	i := slices.IndexFunc(types, func(t inventoryspec.Type) bool { return t.Name == instanceType })
	t := &types[i]
	t.Attributes = append(slices.Clip(t.Attributes), inventoryspec.Attribute{Name: name})

	// The left join gives a status to hosts without inventory too.
	statuses := "SELECT node_id, iif(" + online + ", 'Active', 'ConnectionLost') COLLATE NOCASE AS " + name + " FROM node"
	t.Table = "(SELECT * FROM (" + statuses + ") LEFT JOIN " + t.Table + " USING (node_id))"
	return types, nil
}
