package gateway

// What SSM has in its inventory, and fleet keeps elsewhere.

import (
	"context"
	"strings"

	"fleet/node/feature/inventory"
	"fleet/node/feature/patch"
	"fleet/node/operator/query"
	"fleet/node/spec/definition"
	"fleet/node/spec/tagkey"
)

// mentions reports whether the request contains a text, in any case.
func (c *call) mentions(text string) bool {
	return strings.Contains(strings.ToLower(encode(c.fields)), strings.ToLower(text))
}

// inventoryTags presents the labels of hosts as a table.
func (c *call) inventoryTags(ctx context.Context) (t inventory.Type, err error) {
	t = inventory.Type{Name: "AWS:Tag", Attributes: []inventory.Attribute{{Name: "Key"}, {Name: "Value"}}}
	var cases strings.Builder
	rename := func(label string) {
		cases.WriteString(" WHEN " + query.Literal(label) + " THEN " + query.Literal(tagKey(label)))
	}
	if rename(definition.PatchGroup); c.mentions(t.Name) {
		_, err = query.EachRow(ctx, c.api, "SELECT DISTINCT key FROM node, json_each(labels) WHERE key GLOB "+query.Literal(tagkey.EscapedPrefix+"*")+" ORDER BY 1", "",
			func(row patch.Row) { rename(row["key"]) })
	}
	t.Table = "(SELECT node_id, CASE key" + cases.String() + " ELSE key END AS Key, value AS Value FROM node, json_each(labels))"
	return t, err
}
