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
	byOnline := map[bool][]fleet.NodeID{}
	for _, n := range nodes {
		online := n.PingStatus == fleet.PingOnline
		byOnline[online] = append(byOnline[online], n.InstanceId)
	}
	online := IDCondition(byOnline[true])
	if len(byOnline[false]) < len(byOnline[true]) { // the length of a query is limited
		online = "NOT " + IDCondition(byOnline[false])
	}

	types = slices.Clone(types)
	t := &types[slices.IndexFunc(types, func(t inventoryspec.Type) bool { return t.Name == instanceType })]
	t.Attributes = append(slices.Clip(t.Attributes), inventoryspec.Attribute{Name: name})
	statuses := "SELECT node_id, iif(" + online + ", 'Active', 'ConnectionLost') COLLATE NOCASE AS " + name + " FROM node"
	t.Table = "(SELECT * FROM (" + statuses + ") LEFT JOIN " + t.Table + " USING (node_id))"
	return types, nil
}
