package ssminventory

// What SSM has in its inventory, and fleet keeps elsewhere.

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

// mentions reports whether the request contains a text, in any case.
func mentions(c *call.Call, text string) bool {
	return strings.Contains(strings.ToLower(shapes.Encode(c.Fields)), strings.ToLower(text))
}

// inventoryTags presents the labels of hosts as a table.
func inventoryTags(ctx context.Context, c *call.Call) (t inventoryspec.Type, err error) {
	t = inventoryspec.Type{Name: "AWS:Tag", Attributes: []inventoryspec.Attribute{{Name: "Key"}, {Name: "Value"}}}
	var cases strings.Builder
	rename := func(label string) {
		cases.WriteString(" WHEN " + query.Literal(label) + " THEN " + query.Literal(tagkey.Tag(label)))
	}

	rename(definition.PatchGroup)
	if mentions(c, t.Name) {
		escaped := query.Literal(tagkey.EscapedPrefix + "*")
		sql := "SELECT DISTINCT key FROM node, json_each(labels) WHERE key GLOB " + escaped + " ORDER BY 1"
		_, err = query.EachRow(ctx, c.API, sql, "", func(row patchspec.Row) { rename(row["key"]) })
	}

	t.Table = "(SELECT node_id, CASE key" + cases.String() + " ELSE key END AS Key, value AS Value FROM node, json_each(labels))"
	return t, err
}

// withInstanceStatus adds that attribute to instanceType, if the request mentions it. It is
// Active or ConnectionLost, also for a host without inventory. A removed host is not listed.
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
	statuses := "SELECT node_id, iif(" + online + ", 'Active', 'ConnectionLost') COLLATE NOCASE AS " + name + " FROM node"
	t.Table = "(SELECT * FROM (" + statuses + ") LEFT JOIN " + t.Table + " USING (node_id))"
	return types, nil
}
